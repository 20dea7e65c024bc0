use leasehold::{Locker, Result, with_lock};

struct Shop {
    locker: Locker,
    names: Vec<String>,
}

impl Shop {
    #[with_lock(locker = self.locker, key = "k")]
    async fn borrowed_data_escapes(&self) -> Result<()> {
        tokio::spawn(async move { drop(self.names.len()) });
        Ok(())
    }

    #[with_lock(locker = self.locker, key = "k")]
    async fn returns_what_it_owns(&self) -> Result<&str> {
        let name = self.names.concat();
        Ok(name.as_str())
    }

    #[with_lock(locker = self.locker, key = "k")]
    async fn changes_what_is_borrowed(&mut self) -> Result<usize> {
        let first = &self.names[0];
        self.names.clear();
        Ok(first.len())
    }
}

fn main() {}
