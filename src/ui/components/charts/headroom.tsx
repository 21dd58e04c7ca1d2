/** The overview's answer to two questions: what if a node dies now, and is there room? A loss that is chosen is drawn into the map. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import {
  describeProtection,
  singleNodeScenarios,
  describeOutcomes,
  type Forecast,
  isSurvived,
  scenarioName,
  MAX_FORECASTS,
  useForecasts,
  useHaStatus,
  type Verdict,
} from "../../view-models/forecasts.ts";
import { isNodeDown } from "../../view-models/node-state.ts";
import { query, updateQuery } from "../../router.ts";
import { capacityMib, freeMemoryMib, vmMemoryMib, totalMemoryMib } from "../../view-models/sizes.ts";
import { hasQuorum, nodes, type VmRow, vms, vmsByName, vmsByNode } from "../../client/store.ts";
import { formatMemory, formatFree } from "../../format/text.ts";
import { isPending } from "../../view-models/vm-state.ts";
import { CapacityMap, PendingRow } from "./capacity-map.tsx";
import { NamePicker } from "../form/name-picker.tsx";

const MAX_PENDING = 3;
/** Up to this number of losses each has its own button. */
const MAX_BUTTONS = 7;

const pendingVms = computed(() => [...vms.value.values()].filter(isPending).toSorted((a, b) => vmMemoryMib(b) - vmMemoryMib(a)));

/** Each zone, if there are several, and each node. */
const scenarios = computed(() => {
  const living = nodes.value.filter((node) => !isNodeDown(node) && node.state !== "joining");
  const zones = [...new Set(living.map(({ zone }) => zone))].filter(Boolean).sort();
  return [...(zones.length > 1 ? zones.map((zone) => `zone ${zone}`) : []), ...living.map(({ name }) => name)];
});

const NO_QUORUM: Verdict = ["Nothing is recovered now", "VMs of a node that dies run again as soon as there is a majority."];

export function CapacityPanel(): JSX.Element {
  const isLarge = nodes.value.length > MAX_FORECASTS;
  const lost = (hasQuorum.value && scenarios.value.find((name) => name === query.value.get("loss"))) || "";
  const chosen =
    lost === "" ? null : lost.startsWith("zone ") ? `zone=${encodeURIComponent(lost.slice("zone ".length))}` : singleNodeScenarios(lost);
  const forecasts = useForecasts(isLarge ? chosen : "");
  const proof = useHaStatus();
  const verdict = proof.value && describeProtection(proof.value);
  const isReserved = proof.value !== null && (proof.value.tolerate > 0 || proof.value.tolerateZones);
  const refusal = proof.error ?? forecasts.error;
  const [title, reason] = hasQuorum.value
    ? (verdict ?? ["What if a node dies now?", refusal?.message ?? "It is being computed."])
    : NO_QUORUM;
  const shown = forecasts.value?.find((forecast) => scenarioName(forecast) === lost);
  const kept = failoverMemory(isLarge || !isReserved ? [] : (forecasts.value ?? []), proof.value?.tolerateZones === true);
  const isLoading = verdict === null || (lost !== "" && forecasts.value === null);
  const largest = Math.max(0, ...nodes.value.map(capacityMib));
  return (
    <section class="stack" aria-labelledby="room" aria-busy={isLoading && refusal === null ? true : undefined}>
      <div class="head choice">
        <div>
          <h2 id="room">{title}</h2>
          <p aria-live="polite">
            {shown === undefined ? reason : describeOutcomes(shown)}{" "}
            {shown === undefined ? (
              hasQuorum.value && verdict !== null && <a href="/proof">The proof</a>
            ) : (
              <a href={`/what-if?do=${encodeURIComponent(`fail ${lost}`)}`}>Go on from there</a>
            )}
          </p>
        </div>
        {hasQuorum.value && <ScenarioPicker lost={lost} />}
      </div>
      <CapacityMap
        nodes={nodes.value}
        getVms={vmsByNode.value}
        reserved={kept}
        scenario={shown === undefined ? null : { lost: shown.failedNodes, to: incomingVms(shown) }}
      >
        {pendingVms.value.slice(0, MAX_PENDING).map((vm) => (
          <PendingRow key={vm.id} vm={vm} largest={largest} />
        ))}
      </CapacityMap>
      <Legend kept={kept} />
    </section>
  );
}

/** The VMs that would come to each node, by its name. */
function incomingVms({ vms: fates }: Forecast): Map<string, VmRow[]> {
  const groups = [...Map.groupBy(fates, ({ to }) => to)].filter(([to]) => to !== "");
  return new Map(groups.map(([to, group]) => [to, group.flatMap(({ vm }) => vmsByName.value.get(vm) ?? [])]));
}

/** Memory that is kept on each node, MiB by its name: the most that would come to it by the loss of a node, or of a zone that can die. */
function failoverMemory(forecasts: readonly Forecast[], withZones: boolean): Map<string, number> {
  const kept = new Map<string, number>();
  for (const forecast of forecasts.filter((one) => one.zone === "" || (withZones && isSurvived(one))))
    for (const [node, group] of incomingVms(forecast)) kept.set(node, Math.max(kept.get(node) ?? 0, totalMemoryMib(group)));
  return kept;
}

function Legend({ kept }: { kept: ReadonlyMap<string, number> }): JSX.Element {
  const rooms = nodes.value.map((node) => ({ free: Math.max(0, freeMemoryMib(node)), kept: kept.get(node.name) ?? 0 }));
  const keptMib = rooms.reduce((sum, one) => sum + Math.min(one.free, one.kept), 0);
  const left = rooms.map((one) => Math.max(0, one.free - one.kept));
  return (
    <ul class="key small">
      <li>
        <i />
        {formatMemory(totalMemoryMib([...vmsByNode.value.values()].flat()))} in VMs
      </li>
      {keptMib > 0 && (
        <li>
          <i class="kept" />
          {formatFree(keptMib)} reserved for failover
        </li>
      )}
      <li>
        <i class="free" />
        {formatFree(left.reduce((sum, mib) => sum + mib, 0))} {keptMib > 0 ? "free beside that" : "free"}, at most{" "}
        {formatFree(Math.max(0, ...left))} on one node
      </li>
    </ul>
  );
}

function ScenarioPicker({ lost }: { lost: string }): JSX.Element | null {
  const pick = (loss: string): void => updateQuery({ loss });
  if (scenarios.value.length < 2) return null;
  return (
    <div class="acts">
      <span class="small" id="loss">
        Show the loss of
      </span>
      {scenarios.value.length > MAX_BUTTONS || scenarios.value.join("").length > 4 * MAX_BUTTONS ? (
        <NamePicker label="Show the loss of" empty="none" names={scenarios.value} value={lost} onPick={pick} />
      ) : (
        <div class="pick tight" role="radiogroup" aria-labelledby="loss">
          {[...scenarios.value, ""].map((name) => (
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
