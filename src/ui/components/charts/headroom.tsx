/** The HA verdict and the capacity map on the overview. Selecting a node or zone previews its failure in the map. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import { formatMib } from "../../../base/units.ts";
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
import { formatFree } from "../../format/text.ts";
import { isPending } from "../../view-models/vm-state.ts";
import { Prose } from "../basics.tsx";
import { CapacityMap, PendingRow } from "./capacity-map.tsx";
import { NamePicker } from "../form/name-picker.tsx";

const MAX_PENDING = 3;
/** With more scenarios than this, a picker replaces the buttons. */
const MAX_BUTTONS = 7;

const pendingVms = computed(() => [...vms.value.values()].filter(isPending).toSorted((a, b) => vmMemoryMib(b) - vmMemoryMib(a)));

/** Every zone, if there are several, and every node that is up. */
const scenarios = computed(() => {
  const up = nodes.value.filter((node) => !isNodeDown(node) && node.state !== "joining");
  const zones = [...new Set(up.map(({ zone }) => zone))].filter(Boolean).sort();
  return [...(zones.length > 1 ? zones.map((zone) => `zone ${zone}`) : []), ...up.map(({ name }) => name)];
});

const NO_QUORUM: Verdict = ["Failover is unavailable", "VMs on failed nodes will restart once quorum is restored."];

export function CapacityPanel(): JSX.Element {
  const isLarge = nodes.value.length > MAX_FORECASTS;
  const lost = (hasQuorum.value && scenarios.value.find((name) => name === query.value.get("loss"))) || "";
  const chosen =
    lost === "" ? null : lost.startsWith("zone ") ? `zone=${encodeURIComponent(lost.slice("zone ".length))}` : singleNodeScenarios(lost);
  const forecasts = useForecasts(isLarge ? chosen : "");
  const proof = useHaStatus();
  const verdict = proof.value && describeProtection(proof.value);
  const isReserved = proof.value !== null && (proof.value.tolerate > 0 || proof.value.tolerateZones);
  const error = proof.error ?? forecasts.error;
  const [title, reason] = hasQuorum.value
    ? (verdict ?? ["High availability", error?.message ?? "Checking failover capacity..."])
    : NO_QUORUM;
  const shown = forecasts.value?.find((forecast) => scenarioName(forecast) === lost);
  const reserved = failoverMemory(isLarge || !isReserved ? [] : (forecasts.value ?? []), proof.value?.tolerateZones === true);
  const isLoading = verdict === null || (lost !== "" && forecasts.value === null);
  const largest = Math.max(0, ...nodes.value.map(capacityMib));
  return (
    <section class="stack" aria-labelledby="ha-verdict" aria-busy={isLoading && error === null ? true : undefined}>
      <div class="head choice">
        <div>
          <h2 id="ha-verdict">{title}</h2>
          <p aria-live="polite">
            <Prose text={shown === undefined ? reason : describeOutcomes(shown)} />{" "}
            {shown === undefined ? (
              hasQuorum.value && verdict !== null && <a href="/proof">View HA checks</a>
            ) : (
              <a href={`/what-if?do=${encodeURIComponent(`fail ${lost}`)}`}>Open in What-if</a>
            )}
          </p>
        </div>
        {hasQuorum.value && <ScenarioPicker lost={lost} />}
      </div>
      <CapacityMap
        nodes={nodes.value}
        vmsByNode={vmsByNode.value}
        reserved={reserved}
        scenario={shown === undefined ? null : { lost: shown.failedNodes, to: incomingVms(shown) }}
      >
        {pendingVms.value.slice(0, MAX_PENDING).map((vm) => (
          <PendingRow key={vm.id} vm={vm} largest={largest} />
        ))}
      </CapacityMap>
      <Legend reserved={reserved} />
    </section>
  );
}

/** The VMs that would restart on each node, by node name. */
function incomingVms({ vms: outcomes }: Forecast): Map<string, VmRow[]> {
  const groups = [...Map.groupBy(outcomes, ({ to }) => to)].filter(([to]) => to !== "");
  return new Map(groups.map(([to, group]) => [to, group.flatMap(({ vm }) => vmsByName.value.get(vm) ?? [])]));
}

/** MiB reserved on each node: the most that it would take over in any node failure or survivable zone failure. */
function failoverMemory(forecasts: readonly Forecast[], withZones: boolean): Map<string, number> {
  const reserved = new Map<string, number>();
  for (const forecast of forecasts.filter((one) => one.zone === "" || (withZones && isSurvived(one))))
    for (const [node, group] of incomingVms(forecast)) reserved.set(node, Math.max(reserved.get(node) ?? 0, totalMemoryMib(group)));
  return reserved;
}

function Legend({ reserved }: { reserved: ReadonlyMap<string, number> }): JSX.Element {
  const perNode = nodes.value.map((node) => ({ free: Math.max(0, freeMemoryMib(node)), reserved: reserved.get(node.name) ?? 0 }));
  const reservedMib = perNode.reduce((sum, one) => sum + Math.min(one.free, one.reserved), 0);
  const left = perNode.map((one) => Math.max(0, one.free - one.reserved));
  return (
    <ul class="key small">
      <li>
        <i />
        {formatMib(totalMemoryMib([...vmsByNode.value.values()].flat()))} allocated to VMs
      </li>
      {reservedMib > 0 && (
        <li>
          <i class="kept" />
          {formatFree(reservedMib)} reserved for failover
        </li>
      )}
      <li>
        <i class="free" />
        {formatFree(left.reduce((sum, mib) => sum + mib, 0))} free, up to {formatFree(Math.max(0, ...left))} on one node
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
        Simulate failure of
      </span>
      {scenarios.value.length > MAX_BUTTONS || scenarios.value.join("").length > 4 * MAX_BUTTONS ? (
        <NamePicker label="Simulate failure of" empty="None" names={scenarios.value} value={lost} onPick={pick} />
      ) : (
        <div class="pick tight" role="radiogroup" aria-labelledby="loss">
          {[...scenarios.value, ""].map((name) => (
            <label key={name}>
              <input type="radio" name="failure" checked={lost === name} onChange={() => pick(name)} />
              <span>{name || "None"}</span>
            </label>
          ))}
        </div>
      )}
    </div>
  );
}
