//! The guarded routine for AArch64.

use std::arch::naked_asm;

/// The offset in [`copy`] of the instructions that return false. All accesses precede them.
const FAILURE: usize = 128;

/// Implements [`guarded_copy`](super::guarded_copy).
#[unsafe(naked)]
pub(super) unsafe extern "C" fn copy(target: *mut u8, source: *const u8, len: usize) -> bool {
    naked_asm!(
        "2: b 4f",
        // 32 bytes at a time, and then one move for each bit of the rest.
        "3: ldp q0, q1, [x1], #32",
        "   stp q0, q1, [x0], #32",
        "4: subs x2, x2, #32",
        "   b.hs 3b",
        "   tbz x2, #4, 5f",
        "   ldr q0, [x1], #16",
        "   str q0, [x0], #16",
        "5: tbz x2, #3, 6f",
        "   ldr x3, [x1], #8",
        "   str x3, [x0], #8",
        "6: tbz x2, #2, 7f",
        "   ldr w3, [x1], #4",
        "   str w3, [x0], #4",
        "7: tbz x2, #1, 8f",
        "   ldrh w3, [x1], #2",
        "   strh w3, [x0], #2",
        "8: tbz x2, #0, 9f",
        "   cbz x1, 22f",
        "   ldrb w3, [x1]",
        "   strb w3, [x0]",
        "9: mov w0, #1",
        "   ret",
        // No source: see `guarded_touch`.
        "22: ldxrb w3, [x0]",
        "   stxrb w4, w3, [x0]",
        "   cbnz w4, 22b",
        "   b 9b",
        ".org 2b + {failure}",
        "   mov w0, #0",
        "   ret",
        failure = const FAILURE,
    )
}

/// Lets an interrupted [`copy`] return false. Returns false if other code was interrupted.
///
/// # Safety
/// `context` must be that of the signal which is being handled.
pub(super) unsafe fn abort_copy(context: *mut libc::ucontext_t) -> bool {
    // SAFETY: the caller guarantees the context.
    let machine = unsafe { &mut (*context).uc_mcontext };
    #[cfg(target_os = "linux")]
    let counter = &mut machine.pc;
    #[cfg(target_os = "macos")]
    // SAFETY: the context points to the saved registers.
    let counter = unsafe { &mut (**machine).__ss.__pc };
    let start = (copy as *const ()).addr();
    let is_in_copy = (start..start + FAILURE).contains(&(*counter as usize));
    if is_in_copy {
        *counter = (start + FAILURE) as _;
    }
    is_in_copy
}
