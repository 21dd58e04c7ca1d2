/** The thread that parses one large VM description. */
import { answerWorkerCall } from "../../../base/process/worker-call.ts";
import { readDescription } from "../../../model/import/description.ts";

answerWorkerCall(({ bytes, configuration }: { bytes: Uint8Array; configuration: string }) => readDescription(bytes, { configuration }));
