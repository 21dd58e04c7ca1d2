/** Copies a file to or from a guest. `onStarted` is called once the guest has accepted the copy. */
import type { UploadGuestFileResponse__Output } from "../../gen/roost/v1/guest.ts";
import { ApiError, request, send, withRecentLogin } from "./api.ts";
import { saveFile } from "./save-file.ts";
import type { Vm } from "./store.ts";
import { Transfer } from "./transfers.ts";

/** Progress is reported after each chunk. */
const CHUNK_BYTES = 2 ** 20;

export function copyToGuest(vm: Vm, file: File, path: string, onStarted: () => void): Promise<object> {
  const put = (body: object, signal: AbortSignal | null = null): Promise<UploadGuestFileResponse__Output> =>
    send("PUT", `/vms/${vm.id}/file`, body, signal);
  const readChunk = async (offset: number): Promise<{ offset: number; data: string; more: boolean }> => ({
    offset,
    data: new Uint8Array(await file.slice(offset, offset + CHUNK_BYTES).arrayBuffer()).toBase64(),
    more: offset + CHUNK_BYTES < file.size,
  });
  return new Transfer(`Copying ${file.name} to ${vm.name}`, file.size).run(async (transfer) => {
    const place = await put({ path, name: file.name, ...(await readChunk(0)) });
    transfer.onCancel(() => put({ ...place, cancel: true }));
    onStarted();
    for (let offset = CHUNK_BYTES; offset < file.size; offset += CHUNK_BYTES) {
      transfer.report(offset);
      const chunk = await readChunk(offset);
      transfer.signal.throwIfAborted();
      // The last chunk replaces the file, so its outcome must be known.
      await put({ ...place, ...chunk }, chunk.more ? transfer.signal : null);
    }
    return { vm };
  });
}

/** A plain link would leave a refusal, or a copy that breaks off, to the browser, which does not say why. */
export function copyFromGuest(vm: Vm, path: string, onStarted: () => void): Promise<object> {
  const name = path.split(/[/\\]/).at(-1)!;
  return new Transfer(`Copying ${name} from ${vm.name}`, null).run(async (transfer) => {
    const url = `/vms/${vm.id}/file?${new URLSearchParams({ path })}`;
    const { body } = await withRecentLogin(() => request(url, { signal: transfer.signal }));
    onStarted();
    const count = new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, output) {
        transfer.report(transfer.progress.peek().bytes + chunk.length);
        output.enqueue(chunk);
      },
    });
    const data = await new Response(body!.pipeThrough(count)).blob().catch(() => {
      throw new ApiError(0, "The copy broke off before the end of the file.", { hint: "Check that the VM is running, and try again." });
    });
    saveFile(name, data);
    return { vm };
  });
}
