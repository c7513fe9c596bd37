//! The guarded routine for x86-64.

use std::arch::naked_asm;

/// The offset in [`copy`] of the instructions that return false. All accesses precede them.
const FAILURE: usize = 224;

/// Implements [`guarded_copy`](super::guarded_copy). The last move overlaps the one before it.
#[unsafe(naked)]
pub(super) unsafe extern "C" fn copy(target: *mut u8, source: *const u8, len: usize) -> bool {
    naked_asm!(
        "2: mov eax, 1",
        "   cmp rdx, 4",
        "   je 7f",
        "   cmp rdx, 32",
        "   jbe 5f",
        "   cmp rdx, 2048",
        "   jae 4f",
        // 33 to 2047 bytes.
        "   sub rdx, 32",
        "   xor ecx, ecx",
        "3: movups xmm0, [rsi + rcx]",
        "   movups xmm1, [rsi + rcx + 16]",
        "   movups [rdi + rcx], xmm0",
        "   movups [rdi + rcx + 16], xmm1",
        "   add rcx, 32",
        "   cmp rcx, rdx",
        "   jb 3b",
        "   movups xmm0, [rsi + rdx]",
        "   movups xmm1, [rsi + rdx + 16]",
        "   movups [rdi + rdx], xmm0",
        "   movups [rdi + rdx + 16], xmm1",
        "   ret",
        // Any length, but slow to start.
        "4: test rsi, rsi",
        "   jz 8f",
        "   mov rcx, rdx",
        "   rep movsb",
        "   ret",
        "5: cmp edx, 16",
        "   jb 6f",
        // 16 to 32 bytes.
        "   movups xmm0, [rsi]",
        "   movups xmm1, [rsi + rdx - 16]",
        "   movups [rdi], xmm0",
        "   movups [rdi + rdx - 16], xmm1",
        "   ret",
        "6: cmp edx, 8",
        "   jb 4b",
        // 8 to 15 bytes.
        "   mov rcx, [rsi]",
        "   mov rsi, [rsi + rdx - 8]",
        "   mov [rdi], rcx",
        "   mov [rdi + rdx - 8], rsi",
        "   ret",
        // A word of the key index.
        "7: mov ecx, [rsi]",
        "   mov [rdi], ecx",
        "   ret",
        // No source: see `guarded_touch`.
        "8: lock or byte ptr [rdi], 0",
        "   ret",
        ".org 2b + {failure}, 0xCC",
        "   xor eax, eax",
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
    let counter = &mut machine.gregs[libc::REG_RIP as usize];
    #[cfg(target_os = "macos")]
    // SAFETY: the context points to the saved registers.
    let counter = unsafe { &mut (**machine).__ss.__rip };
    let start = (copy as *const ()).addr();
    let is_in_copy = (start..start + FAILURE).contains(&(*counter as usize));
    if is_in_copy {
        *counter = (start + FAILURE) as _;
    }
    is_in_copy
}
