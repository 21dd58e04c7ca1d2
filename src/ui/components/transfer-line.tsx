/** The progress of an upload or a download. */
import type { JSX } from "preact";
import { formatBytes } from "../../base/units.ts";
import { link } from "../client/event-stream.ts";
import type { Transfer, TransferProgress } from "../client/transfers.ts";
import { formatAge } from "../format/text.ts";

export function TransferLine({ transfer: { title, progress } }: { transfer: Transfer }): JSX.Element {
  const { bytes, totalBytes, isInterrupted } = progress.value;
  // A request can hang for minutes on a dead connection. The event stream notices it within seconds.
  const isCutOff = isInterrupted || !link.value.connected;
  const share = totalBytes === null ? formatBytes(bytes) : `${formatBytes(bytes)} of ${formatBytes(totalBytes)}`;
  return (
    <ul class="list">
      <li>
        <span class="head">
          <span class={isCutOff ? "st wait" : "st go"}>{title}</span>
          <span class="soft">{[share, ...(isCutOff ? ["waiting for the connection"] : describeSpeed(progress.value))].join(", ")}</span>
        </span>
        {totalBytes !== null && <progress value={bytes} max={totalBytes} aria-label={title} />}
      </li>
    </ul>
  );
}

function describeSpeed({ speed, totalBytes }: TransferProgress): string[] {
  if (speed === null) return [];
  return [`${formatBytes(speed.bytesPerSecond)}/s`, ...(totalBytes === null ? [] : [`${formatAge(speed.leftMs)} left`])];
}
