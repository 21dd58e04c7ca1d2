# The guest of `roost cluster test`. It takes requests on COM1, and answers each with the line `canary TAG VALUE`.
# A request is a colon and 54 bytes in lower-case hex. Numbers are little endian:
#
#   byte 0       what to do                                                        VALUE
#                  0  identify the hypervisor                                       the first four bytes of its CPUID signature
#                  1  fill the disk's second half with the sequence for the seed    0, or 2 after an I/O error
#                  2  compare the disk with that sequence                           0, 1 if it differs, or 2
#                  3  recall the last seed that it wrote since it booted            the seed
#                  4  send a frame, and answer when it has come back                0
#   bytes 2-3    the frame's length
#   bytes 4-7    the seed
#   bytes 8-49   the frame's Ethernet, IPv4 and UDP headers
#   bytes 50-53  TAG, which is also the start of the frame's payload
#
# It returns every frame for its MAC address and UDP port 7 to the sender. It drives a legacy virtio NIC with one buffer in each
# direction (Virtio 1.2, 2.7.2 and 4.1.4.10), so every entry of a ring names descriptor 0.
#
#   as --32 -o b.o canary.S && ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o b.bin b.o
#
# The result goes, in base64, into src/controllers/self-test/guest.ts. test/lab/guest.test.ts assembles it again and compares.
    .code16
    .globl _start
    .set RINGS, 0x2000          # segment of both queues, in gs
    .set RX_RING, 0x4000        # the available ring. Before it are 256 to 1024 descriptors, and on the next page is the used ring
    .set TX_RING, 0xc000
    .set AVAILABLE, 0x0002
    .set USED, 0x1002
    .set REQUEST, 0x8400
    .set REQUEST_BYTES, 54
    .set RX, 0x9000             # virtio's header of 10 bytes, then the frame
    .set TX, 0xc000
    .set DATA, 0x1000           # segment of 32 KiB that are written or read at a time
    .set SPINS, 2000            # after any activity, it polls this often before it sleeps until the next tick
_start:
    ljmp $0, $load
load:
    cli
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %es
    mov %ax, %ss
    mov $0x7c00, %sp
    cld
    sti
    mov %dl, drive
    mov $0x0201, %ax            # the rest is in the next sector
    mov $0x0002, %cx
    xor %dh, %dh
    mov $0x7e00, %bx
    int $0x13
    jnc find_nic
stop:
    hlt
    jmp stop

find_nic:
    mov $0xb102, %ax            # PCI BIOS: find a device
    mov $0x1000, %cx
    mov $0x1af4, %dx
    xor %si, %si
    int $0x1a
    jc active
    mov $0xb10c, %ax            # enable its ports and DMA, but not its interrupt
    mov $4, %di
    mov $0x0405, %cx
    int $0x1a
    mov $0xb109, %ax
    mov $0x10, %di
    int $0x1a
    and $0xfffc, %cx
    mov %cx, nic
    mov %cx, %bx
    mov $RINGS, %ax
    mov %ax, %gs
    xor %di, %di
1:  movb $0, %gs:(%di)
    inc %di
    jnz 1b
    lea 18(%bx), %dx
    mov $3, %al                 # status: there is a driver
    out %al, %dx
    xor %ax, %ax
    mov $RX_RING, %di
    call add_queue
    movw $RX, %gs:(%di)
    movw $TX - RX, %gs:8(%di)
    movb $2, %gs:12(%di)        # the device writes to it
    mov $1, %ax
    mov $TX_RING, %di
    call add_queue
    movw $TX, %gs:(%di)
    mov %di, tx_descriptor
    lea 18(%bx), %dx
    mov $7, %al                 # status: it is ready
    out %al, %dx
    lea 22(%bx), %dx
    mov $mac, %di               # in two halves, because the port is not aligned
    insw
    add $2, %dx
    insw
offer:
    incw %gs:RX_RING+AVAILABLE
    xor %ax, %ax
    call notify
active:
    movw $SPINS, spins
poll:
    mov $0x3fd, %dx
    in %dx, %al
    test $1, %al
    jnz typed
    cmpw $0, nic
    je idle
    mov %gs:RX_RING+AVAILABLE, %ax
    cmp %gs:RX_RING+USED, %ax
    je received
idle:
    cmpw $2 * REQUEST_BYTES, digits
    jb poll                     # the rest of a request is on its way
    decw spins
    jnz poll
    hlt
    incw spins
    jmp poll

typed:
    mov $0x3f8, %dx
    in %dx, %al
    mov digits, %bx
    cmp $':', %al
    jne digit
    movw $0, digits
    jmp active
digit:
    cmp $2 * REQUEST_BYTES, %bx
    jae active                  # the start of this request was lost
    sub $'0', %al
    cmp $10, %al
    jb 1f
    sub $'a' - '0' - 10, %al
1:  shr %bx
    shlb $4, REQUEST(%bx)
    or %al, REQUEST(%bx)
    incw digits
    cmpw $2 * REQUEST_BYTES, digits
    jne active
    movzbw REQUEST, %bx
    cmp $4, %bl
    ja active
    je send
    shl %bx
    call *operations(%bx)
    mov REQUEST+50, %ebx
    call answer
    jmp active

send:
    mov $REQUEST+8, %si
    mov $TX+10, %di
    mov $46, %cx
    rep movsb
    mov REQUEST+2, %ax
    add $10, %ax
    call transmit
    jmp active

received:
    mov mac, %eax
    cmp RX+12, %eax
    jne offer
    cmpw $0x0008, RX+22         # IPv4
    jne offer
    cmpb $17, RX+33             # UDP
    jne offer
    cmpw $0x0700, RX+46
    je echo
    mov RX+52, %ebx
    xor %eax, %eax
    call answer
    jmp offer
echo:                           # swapping the addresses and ports changes no checksum
    mov $RX+10, %si
    mov $TX+10, %di
    mov $9014, %cx
    rep movsb
    mov $TX+10, %si
    mov $6, %bx
    call swap
    mov $TX+36, %si
    mov $4, %bx
    call swap
    mov $TX+44, %si
    mov $2, %bx
    call swap
    mov RX+26, %ax              # the packet's length
    xchg %al, %ah
    add $24, %ax
    call transmit
    jmp offer

drive:   .byte 0
    .org 510
    .word 0xaa55

add_queue:                      # number ax of the NIC at bx, with its available ring at di. Returns its first descriptor in di
    lea 14(%bx), %dx
    out %ax, %dx
    lea 12(%bx), %dx
    in %dx, %ax                 # the device chooses the size
    shl $4, %ax
    sub %ax, %di
    movzwl %di, %eax
    shr $12, %ax
    add $RINGS >> 8, %ax
    lea 8(%bx), %dx
    out %eax, %dx
    ret
swap:                           # the bx bytes at si with the next bx bytes
    mov %bx, %cx
1:  mov (%si), %al
    xchg %al, (%bx,%si)
    mov %al, (%si)
    inc %si
    loop 1b
    ret
transmit:                       # ax bytes from TX
    mov tx_descriptor, %di
    mov %ax, %gs:8(%di)
    incw %gs:TX_RING+AVAILABLE
    mov $1, %ax
    call notify
    mov %gs:TX_RING+AVAILABLE, %ax
1:  pause
    cmp %gs:TX_RING+USED, %ax
    jne 1b
    ret
notify:                         # of queue ax
    mov nic, %dx
    add $16, %dx
    out %ax, %dx
    ret

identify:
    mov $0x40000000, %eax
    cpuid
    mov %ebx, %eax
    ret
recall:
    mov written, %eax
    ret
write:
    call rewind
    mov %ebp, written
1:  call next
    mov %ebp, %fs:(%di)
    add $4, %di
    jns 1b
    mov $0x4300, %ax
    call transfer
    jc failed
    jnz 1b
good:
    xor %eax, %eax
    ret
verify:
    call rewind
2:  mov $0x4200, %ax
    call transfer
    jc failed
1:  call next
    cmp %ebp, %fs:(%di)
    jne differs
    add $4, %di
    jns 1b
    cmpw $2048, lba
    jne 2b
    jmp good
differs:
    mov $1, %eax
    ret
failed:
    mov $2, %eax
    ret
rewind:
    mov REQUEST+4, %ebp
    movw $1024, lba
    mov $DATA, %ax
    mov %ax, %fs
    xor %di, %di
    ret
next:                           # a linear congruential generator
    imul $1664525, %ebp
    add $1013904223, %ebp
    ret
transfer:                       # the next 32 KiB, with BIOS function ah. Sets carry on failure, and zero at the end of the disk
    mov drive, %dl
    mov $packet, %si
    int $0x13
    jc 1f
    xor %di, %di
    addw $64, lba
    cmpw $2048, lba
    clc
1:  ret

answer:                         # the tag in ebx, and the value in eax
    push %eax
    mov $prefix, %si
1:  lodsb
    call putc
    cmp $' ', %al
    jne 1b
    mov %ebx, %eax
    call hex
    mov $' ', %al
    call putc
    pop %eax
    call hex
    mov $10, %al
putc:
    push %ax
    mov $0x3fd, %dx
1:  in %dx, %al
    test $0x20, %al
    jz 1b
    pop %ax
    mov $0x3f8, %dx
    out %al, %dx
    ret
hex:                            # eax as 8 digits
    mov $8, %cx
1:  rol $4, %eax
    push %ax
    and $0x0f, %al
    add $'0', %al
    cmp $'9', %al
    jbe 2f
    add $'a' - '0' - 10, %al
2:  call putc
    pop %ax
    loop 1b
    ret

operations: .word identify, write, verify, recall
prefix:  .ascii "canary "
packet:  .byte 16, 0
         .word 64, 0, DATA
lba:     .long 0, 0
digits:  .word 2 * REQUEST_BYTES
nic:     .word 0
tx_descriptor: .word 0
mac:     .long 0                # the last four bytes of its MAC address
spins:   .word 0
written: .long 0
