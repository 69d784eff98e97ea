//! An exhaustive model of how decisions are executed: scans, redelivery, crashes, leases and concurrent changes on the
//! server. For each kind of action it explores every interleaving, with two executors and up to two decisions.
//!
//! [`protocol`] models what all actions share: the bus, the executor (`workers/executor`) and its audit log. [`scans`]
//! models the lease, fencing token and gate of a scan. Each other module models one server and the calls made to it.
//! Every module names the product code that it models.
//!
//! The tests show that the invariants hold in every state, that removing any guard violates one, and that a lease, a
//! fencing token and revalidation do not make a call safe. `tests/model/README.md` has the results and lists the tests
//! that check the model's assumptions against the product.

#[cfg(test)]
mod attach;
#[cfg(test)]
mod close;
#[cfg(test)]
mod expire;
#[cfg(test)]
mod orphan;
#[cfg(test)]
mod protocol;
#[cfg(test)]
mod reset;
#[cfg(test)]
mod scans;
#[cfg(test)]
mod trim;
