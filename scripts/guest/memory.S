# A guest of one boot sector that checks its own memory. Assemble it like boot-sector.S; the result goes into memory.ts.
#
# It fills the memory from 1 MiB to `end` with a pattern that depends on the address, and prints "filled". If `hot_end` is 0, it
# then halts. Otherwise it checks all of that memory in a loop, and rewrites the part below `hot_end` with a new pattern in each
# pass, so a page that a migration lost, misplaced or sent too early is noticed. It prints "." after each pass, and
# "CORRUPT HHHHHHHH" with the address of the first wrong word before it halts.
    .code16
    .globl _start
_start:
    cli
    xor %ax, %ax
    mov %ax, %ds
    mov $2, %al                 # enable the A20 line
    out %al, $0x92
    lgdt gdt
    mov %cr0, %eax
    or $1, %al
    mov %eax, %cr0
    ljmp $8, $main

    .code32
main:
    mov $16, %eax
    mov %eax, %ds
    mov %eax, %ss
    mov $0x7c00, %esp
    cld
    mov $0x100000, %edi
fill:                           # a word holds its address plus the number of passes that rewrote it
    mov %edi, (%edi)
    add $4, %edi
    cmp end, %edi
    jb fill
    mov $filled, %esi
    call puts
    cmpl $0, hot_end
    je halt
    xor %ebp, %ebp              # the number of passes
pass:
    mov $0x100000, %edi
hot:
    lea (%edi,%ebp), %eax
    cmp %eax, (%edi)
    jne corrupt
    incl (%edi)
    add $4, %edi
    cmp hot_end, %edi
    jb hot
cold:
    cmp %edi, (%edi)
    jne corrupt
    add $4, %edi
    cmp end, %edi
    jb cold
    inc %ebp
    mov $'.', %al
    call putc
    jmp pass

corrupt:
    mov $wrong, %esi
    call puts
    mov $8, %ecx
digit:
    rol $4, %edi
    mov %edi, %eax
    and $0x0f, %eax
    mov digits(%eax), %al
    call putc
    loop digit
halt:
    hlt
    jmp halt

puts:
    lodsb
    test %al, %al
    jz done
    call putc
    jmp puts
putc:
    mov %al, %ah
    mov $0x3fd, %dx
busy:
    in %dx, %al
    test $0x20, %al
    jz busy
    mov %ah, %al
    mov $0x3f8, %dx
    out %al, %dx
done:
    ret

filled: .asciz "filled\r\n"
wrong:  .asciz "\r\nCORRUPT "
digits: .ascii "0123456789abcdef"
gdt:    .word 23                # the unused first entry holds the table's own descriptor
        .long gdt
        .word 0
        .quad 0x00cf9b000000ffff
        .quad 0x00cf93000000ffff
    .org 502
end:     .long 0                # both are patched for each image
hot_end: .long 0
    .word 0xaa55
