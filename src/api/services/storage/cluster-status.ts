/** What `roost storage show` and the web UI show of the cluster storage. */
import type { GetStorageRequest__Output, GetStorageResponse } from "../../../gen/roost/v1/storage.ts";
import { type CallContext, readState } from "../../context.ts";

export async function getStorage({ consistency }: GetStorageRequest__Output, context: CallContext): Promise<GetStorageResponse> {
  const { info } = await readState(context, consistency);
  return { read: info };
}
