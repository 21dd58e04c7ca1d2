/**
 * A guest of 512 bytes that writes numbered blocks, about 150 a second and scattered over its disk, and never writes a sector twice. So a write that
 * is lost while the disk is copied leaves a gap. It prints `.` on the first serial port after each write, or `!` if the write failed.
 *
 * Assembled from (16-bit, at 0x7c00; AT&T syntax):
 *
 *   _start: xor %ax,%ax; mov %ax,%ds; mov %ax,%es; mov %ax,%ss; mov $0x7c00,%sp; sti; mov %dl,drive
 *   next:   incl count; mov count,%eax; cmp $0x8000,%eax; je stop
 *           mov %eax,0x8000; imul $4099,%eax; and $0x7fff,%eax; mov %eax,lba
 *           movw $1,dap+2; mov $dap,%si; mov drive,%dl; mov $0x4300,%ax; int $0x13
 *           mov $'.',%al; jnc put; mov $'!',%al
 *   put:    mov $0x3f8,%dx; out %al,%dx
 *           testb $7,count; jnz next; hlt; jmp next
 *   stop:   hlt; jmp stop
 *   drive:  .byte 0
 *   count:  .long 0
 *   dap:    .byte 16,0; .word 1,0x8000,0
 *   lba:    .quad 0
 */
const CODE =
  "McCO2I7AjtC8AHz7iBZffGb/BmB8ZqFgfGY9AIAAAHQ7ZqMAgGZpwAMQAABmJf9/AABmo2x8xwZmfAEAvmR8ihZffLgAQ80TsC5zArAhuvgD7vYGYHwHdbf0" +
  "67T06/0AAAAAABAAAQAAgAAAAAAAAAAAAAA=";

const SECTORS = 0x8000;
const STRIDE = 4099;
export const SCATTERED_WRITER_DISK_BYTES = SECTORS * 512;

/** A raw disk image that boots the guest. */
export function scatteredWriterDisk(): Buffer {
  const disk = Buffer.alloc(SCATTERED_WRITER_DISK_BYTES);
  disk.write(CODE, "base64");
  disk.writeUInt16LE(0xaa55, 510);
  return disk;
}

/** The number of the last block in a raw image of the disk, and the earlier ones that it lacks. */
export function readBlocks(image: Buffer): { last: number; missing: number[] } {
  const numbers = Array.from({ length: SECTORS - 1 }, (_, i) => i + 1);
  const has = (n: number): boolean => image.readUInt32LE(((n * STRIDE) % SECTORS) * 512) === n;
  const last = numbers.findLast(has) ?? 0;
  return { last, missing: numbers.slice(0, last).filter((n) => !has(n)) };
}
