//! What brokers must confirm before an action.
