//! [`Backend`]: the two ways in which a handle can be implemented.

/// The implementation of a public type.
#[derive(Clone, Debug)]
pub enum Backend<L, R> {
    /// It works on files that this process has open.
    Local(L),
    /// It sends its calls to the owner.
    Remote(R),
}
