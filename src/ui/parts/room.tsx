/** The overview's answer to two questions: what if a node dies now, and is there room? A loss that is chosen is drawn into the map. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import {
  describeProtection,
  eachOf,
  fatesText,
  type Forecast,
  isSurvived,
  lossName,
  MOST_FORECASTS,
  useForecasts,
  useProof,
  type Verdict,
} from "../losses.ts";
import { isGone } from "../node-state.ts";
import { query, refine } from "../place.ts";
import { capacityOf, freeOf, memoryOf, memoryOfAll } from "../sizes.ts";
import { hasQuorum, nodes, type VmRow, vms, vmsByName, vmsByNode } from "../store.ts";
import { memory, room } from "../text.ts";
import { isWaiting } from "../vm-state.ts";
import { CapacityMap, WaitingRow } from "./capacity.tsx";
import { NamePick } from "./name-pick.tsx";

const MOST_WAITING = 3;
/** Up to this number of losses each has its own button. */
const MOST_BUTTONS = 7;

const waiting = computed(() => [...vms.value.values()].filter(isWaiting).toSorted((a, b) => memoryOf(b) - memoryOf(a)));

/** Each zone, if there are several, and each node. */
const losses = computed(() => {
  const living = nodes.value.filter((node) => !isGone(node) && node.state !== "joining");
  const zones = [...new Set(living.map(({ zone }) => zone))].filter(Boolean).sort();
  return [...(zones.length > 1 ? zones.map((zone) => `zone ${zone}`) : []), ...living.map(({ name }) => name)];
});

const NO_QUORUM: Verdict = ["Nothing is recovered now", "VMs of a node that dies run again as soon as there is a majority."];

export function Room(): JSX.Element {
  const isLarge = nodes.value.length > MOST_FORECASTS;
  const lost = (hasQuorum.value && losses.value.find((name) => name === query.value.get("loss"))) || "";
  const chosen = lost === "" ? null : lost.startsWith("zone ") ? `zone=${encodeURIComponent(lost.slice("zone ".length))}` : eachOf(lost);
  const forecasts = useForecasts(isLarge ? chosen : "");
  const proof = useProof();
  const verdict = proof.value && describeProtection(proof.value);
  const isReserved = proof.value !== null && (proof.value.tolerate > 0 || proof.value.tolerateZones);
  const refusal = proof.refusal ?? forecasts.refusal;
  const [title, why] = hasQuorum.value ? (verdict ?? ["What if a node dies now?", refusal?.message ?? "It is being computed."]) : NO_QUORUM;
  const shown = forecasts.value?.find((forecast) => lossName(forecast) === lost);
  const kept = keptRoom(isLarge || !isReserved ? [] : (forecasts.value ?? []), proof.value?.tolerateZones === true);
  const isLoading = verdict === null || (lost !== "" && forecasts.value === null);
  const largest = Math.max(0, ...nodes.value.map(capacityOf));
  return (
    <section class="stack" aria-labelledby="room" aria-busy={isLoading && refusal === null ? true : undefined}>
      <div class="head choice">
        <div>
          <h2 id="room">{title}</h2>
          <p aria-live="polite">
            {shown === undefined ? why : fatesText(shown)}{" "}
            {shown === undefined ? (
              hasQuorum.value && verdict !== null && <a href="/proof">The proof</a>
            ) : (
              <a href={`/what-if?do=${encodeURIComponent(`fail ${lost}`)}`}>Go on from there</a>
            )}
          </p>
        </div>
        {hasQuorum.value && <LossPick lost={lost} />}
      </div>
      <CapacityMap
        nodes={nodes.value}
        vmsOf={vmsByNode.value}
        kept={kept}
        loss={shown === undefined ? null : { lost: shown.failedNodes, to: coming(shown) }}
      >
        {waiting.value.slice(0, MOST_WAITING).map((vm) => (
          <WaitingRow key={vm.id} vm={vm} largest={largest} />
        ))}
      </CapacityMap>
      <Key kept={kept} />
    </section>
  );
}

/** The VMs that would come to each node, by its name. */
function coming({ vms: fates }: Forecast): Map<string, VmRow[]> {
  const groups = [...Map.groupBy(fates, ({ to }) => to)].filter(([to]) => to !== "");
  return new Map(groups.map(([to, group]) => [to, group.flatMap(({ vm }) => vmsByName.value.get(vm) ?? [])]));
}

/** Memory that is kept on each node, MiB by its name: the most that would come to it by the loss of a node, or of a zone that can die. */
function keptRoom(forecasts: readonly Forecast[], withZones: boolean): Map<string, number> {
  const kept = new Map<string, number>();
  for (const forecast of forecasts.filter((one) => one.zone === "" || (withZones && isSurvived(one))))
    for (const [node, group] of coming(forecast)) kept.set(node, Math.max(kept.get(node) ?? 0, memoryOfAll(group)));
  return kept;
}

function Key({ kept }: { kept: ReadonlyMap<string, number> }): JSX.Element {
  const rooms = nodes.value.map((node) => ({ free: Math.max(0, freeOf(node)), kept: kept.get(node.name) ?? 0 }));
  const keptMib = rooms.reduce((sum, one) => sum + Math.min(one.free, one.kept), 0);
  const left = rooms.map((one) => Math.max(0, one.free - one.kept));
  return (
    <ul class="key small">
      <li>
        <i />
        {memory(memoryOfAll([...vmsByNode.value.values()].flat()))} in VMs
      </li>
      {keptMib > 0 && (
        <li>
          <i class="kept" />
          {room(keptMib)} reserved for failover
        </li>
      )}
      <li>
        <i class="free" />
        {room(left.reduce((sum, mib) => sum + mib, 0))} {keptMib > 0 ? "free beside that" : "free"}, at most {room(Math.max(0, ...left))} on
        one node
      </li>
    </ul>
  );
}

function LossPick({ lost }: { lost: string }): JSX.Element | null {
  const pick = (loss: string): void => refine({ loss });
  if (losses.value.length < 2) return null;
  return (
    <div class="acts">
      <span class="small" id="loss">
        Show the loss of
      </span>
      {losses.value.length > MOST_BUTTONS || losses.value.join("").length > 4 * MOST_BUTTONS ? (
        <NamePick label="Show the loss of" empty="none" names={losses.value} value={lost} pick={pick} />
      ) : (
        <div class="pick tight" role="radiogroup" aria-labelledby="loss">
          {[...losses.value, ""].map((name) => (
            <label key={name}>
              <input type="radio" name="dies" checked={lost === name} onChange={() => pick(name)} />
              <span>{name || "none"}</span>
            </label>
          ))}
        </div>
      )}
    </div>
  );
}
