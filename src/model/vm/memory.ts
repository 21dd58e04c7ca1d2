/**
 * What a guest takes of a node's ordinary memory, in MiB. Huge pages are counted apart (placement/huge-pages.ts), which leaves only the page
 * tables: 8 bytes for every 4 KiB at most.
 */
export function countMemory({ memoryMib, hugePages }: { memoryMib: number; hugePages?: boolean | undefined }): number {
  return hugePages === true ? Math.ceil(memoryMib / 512) : memoryMib;
}
