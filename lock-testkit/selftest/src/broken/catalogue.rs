//! The macro that makes an enum of a table of bugs.

macro_rules! bugs {
    (
        $(#[$doc:meta])* pub enum $bugs:ident;
        $($bug:ident $name:literal $guarantee:literal, $what:literal;)*
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $bugs {
            $(#[doc = $what] $bug,)*
        }

        impl $bugs {
            /// Every bug of the catalogue.
            pub const ALL: &'static [Self] = &[$(Self::$bug),*];

            /// The name, in snake case.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)* }
            }

            /// The guarantee that the bug breaks.
            #[must_use]
            pub const fn guarantee(self) -> &'static str {
                match self { $(Self::$bug => $guarantee,)* }
            }

            /// What is wrong, in a sentence.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self { $(Self::$bug => $what,)* }
            }
        }
    };
    // The same with a column for the check that finds each bug.
    (
        $(#[$doc:meta])* pub enum $bugs:ident: $check:ty;
        $($bug:ident $name:literal $guarantee:literal $found_by:expr, $what:literal;)*
    ) => {
        bugs! { $(#[$doc])* pub enum $bugs; $($bug $name $guarantee, $what;)* }

        impl $bugs {
            /// The check that finds it.
            #[must_use]
            pub const fn found_by(self) -> $check {
                match self { $(Self::$bug => $found_by,)* }
            }
        }
    };
}
pub(super) use bugs;
