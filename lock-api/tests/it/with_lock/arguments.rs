//! Tests `#[with_lock]` on each form of signature, and the arguments that a key template can use.

use std::{collections::BTreeMap, fmt::Display, sync::Arc, time::Duration};

use leasehold::{Locker, with_lock};

use super::{Order, PayError, Shop, drive, order};
use crate::support::{manual_locker, secs};

/// Returns the number of leases on `key`. A body uses it to check which key was locked.
async fn lease_count(locker: &Locker, key: &str) -> leasehold::Result<usize> {
    Ok(locker.inspect(key).await?.leases.len())
}

#[with_lock(locker = locker, key = "{{{who}}}:{order.customer.name}/{order.customer.type}")]
async fn braces(
    locker: &Locker,
    who: u8,
    Order { id: _, customer }: &Order,
    order: &Order,
) -> leasehold::Result<usize> {
    lease_count(locker, &format!("{{{who}}}:{}/new", customer.name)).await
}

#[with_lock(locker = locker, key = "{x}:{y}:{pair.1.0}:{type}", label = "tester {x}")]
async fn patterns(
    locker: &Locker,
    (x, y): (i32, &str),
    pair: (u8, (u8, u8)),
    r#type: char,
) -> leasehold::Result<String> {
    let state = locker.inspect(format!("{x}:{y}:{}:{type}", pair.1.0, r#type = r#type)).await?;
    Ok(state.leases[0].holder.label().unwrap_or_default().to_owned())
}

#[with_lock(locker = locker, key = format!("orders:{}", orders.len()), label = String::from("l"))]
async fn expressions(locker: &Locker, orders: &[Order]) -> leasehold::Result<usize> {
    lease_count(locker, &format!("orders:{}", orders.len())).await
}

#[with_lock(locker = locker, key = "fixed:{{}}")]
async fn fixed(locker: &Locker) -> leasehold::Result<usize> {
    lease_count(locker, "fixed:{}").await
}

#[tokio::test]
async fn templates_can_use_arguments_fields_and_pattern_bindings() {
    let (locker, _, _clock) = manual_locker();
    assert_eq!(braces(&locker, 3, &order(1), &order(2)).await.unwrap(), 1);
    assert_eq!(patterns(&locker, (-1, "y"), (0, (5, 6)), 'c').await.unwrap(), "tester -1");
    assert_eq!(expressions(&locker, &[order(1), order(2)]).await.unwrap(), 1);
    assert_eq!(fixed(&locker).await.unwrap(), 1);
}

#[with_lock(locker = locker, key = "take:{order.id}")]
async fn takes_ownership(locker: &Locker, order: Order) -> leasehold::Result<Order> {
    locker.runtime().sleep(Duration::ZERO).await;
    Ok(order)
}

#[with_lock(locker = locker, key = "generic:{name}", ttl = Duration::from_secs(2))]
async fn generic<'a, T>(
    locker: &Locker,
    name: impl Display + Send,
    values: &'a mut Vec<T>,
    value: T,
) -> Result<&'a T, PayError>
where
    T: Clone + Send + Sync,
{
    values.push(value);
    let index = values.len() - 1;
    locker.is_locked("generic").await?;
    Ok(&values[index])
}

#[with_lock(locker = locker, key = "elided:{count}")]
async fn elided(locker: &Locker, mut count: u32, text: &str) -> leasehold::Result<impl Display> {
    while count > 0 {
        count -= 1;
        locker.is_locked(text).await?;
    }
    Ok(count)
}

impl Shop {
    #[with_lock(locker = self.locker, key = "{self.tenant}:names")]
    async fn name_of(&self, names: &BTreeMap<u32, String>, id: u32) -> Result<&str, PayError> {
        assert!(self.is_locked("t1:names").await);
        Ok(if names.contains_key(&id) { self.tenant } else { "nobody" })
    }

    #[with_lock(locker = self.locker, key = "diverges")]
    async fn diverges(&mut self) -> Result<std::convert::Infallible, PayError> {
        *self.runs.get_mut() += 1;
        loop {
            self.locker.is_locked("k").await?;
            self.locker.revoke("diverges").await?;
            self.locker.runtime().sleep(secs(1)).await;
        }
    }
}

trait Service {
    /// Both a default and an implementation can be locked.
    async fn serve(&self, id: u32) -> leasehold::Result<u32>;

    fn shop(&self) -> &Shop;

    #[with_lock(locker = self.shop().locker, key = "default:{id}")]
    async fn serve_by_default(&self, id: u32) -> leasehold::Result<bool> {
        Ok(self.shop().is_locked(&format!("default:{id}")).await)
    }
}

impl Service for Arc<Shop> {
    #[with_lock(locker = self.locker, key = "trait:{id}")]
    async fn serve(&self, id: u32) -> leasehold::Result<u32> {
        assert!(self.is_locked(&format!("trait:{id}")).await);
        Ok(id)
    }

    fn shop(&self) -> &Shop {
        self
    }
}

#[tokio::test]
async fn arguments_can_be_moved_borrowed_mutable_or_generic() {
    let (locker, _, _clock) = manual_locker();
    assert_eq!(takes_ownership(&locker, order(3)).await.unwrap().id, 3);

    let mut values = vec!["a"];
    assert_eq!(*generic(&locker, 5_u8, &mut values, "b").await.unwrap(), "b");
    assert_eq!(elided(&locker, 2, "k").await.unwrap().to_string(), "0");
}

#[tokio::test]
async fn methods_and_traits_can_be_locked() {
    let (mut shop, _, clock) = Shop::new();
    assert_eq!(shop.name_of(&BTreeMap::new(), 1).await.unwrap(), "nobody");

    let error = drive(&clock, shop.diverges()).await.unwrap_err().expect_lock_error();
    assert!(error.is_lease_lost());

    let shop = Arc::new(shop);
    assert_eq!(shop.serve(4).await.unwrap(), 4);
    assert!(shop.serve_by_default(4).await.unwrap());
}

#[tokio::test]
async fn locked_call_can_be_spawned() {
    let (shop, _, _clock) = Shop::new();
    let shop = Arc::new(shop);

    let spawned = tokio::spawn({
        let shop = Arc::clone(&shop);
        async move { shop.pay(&order(1)).await }
    });
    assert_eq!(spawned.await.unwrap().unwrap(), 1);

    let locker = shop.locker.clone();
    let spawned =
        tokio::spawn(async move { takes_ownership(&locker, order(2)).await.map(|order| order.id) });
    assert_eq!(spawned.await.unwrap().unwrap(), 2);

    let spawned = tokio::spawn(async move { shop.tick_or_report("x".to_owned()).await });
    assert_eq!(spawned.await.unwrap().unwrap(), "x");
}
