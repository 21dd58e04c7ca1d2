/** Why the cluster survives the loss of a node, or why not (HA-16): what has to hold, and whether it does. */
import type { ComponentChildren, JSX } from "preact";
import { describeProtection, describeUnprotected, type Proof, useProof } from "../losses.ts";
import { Code, Ghost, Refused, State } from "../parts/basics.tsx";
import { count, duration, inGib, names, sentence } from "../text.ts";

const MOST_LINES = 8;

export function ProofPage(): JSX.Element {
  const { value, refusal } = useProof();
  if (value === null) return refusal === null ? <Ghost /> : <Refused what="The proof could not be made." refusal={refusal} />;
  return (
    <>
      <div>
        <h1 aria-live="polite">{describeProtection(value)[0]}.</h1>
        <p class="soft">HA protection depends on these conditions. roost checks them again after every change.</p>
      </div>
      <Conditions proof={value} />
      <Code text="roost ha show" />
    </>
  );
}

/** For a page that has its own sentence. */
export function ProofSection(): JSX.Element {
  const { value, refusal } = useProof();
  if (value === null) return refusal === null ? <Ghost /> : <Refused what="The proof could not be made." refusal={refusal} />;
  return (
    <section>
      <h2>{describeProtection(value)[0]}</h2>
      <Conditions proof={value} />
    </section>
  );
}

function Conditions({ proof }: { proof: Proof }): JSX.Element {
  const { voters, votersUnreachable: votersSilent, votersMayFail, haEnabledVms: vmsUnderHa, withoutExpiry } = proof;
  const majority = `${voters - votersSilent} of ${count(voters, "voter")} ${voters - votersSilent === 1 ? "answers" : "answer"}, and a majority is ${Math.floor(voters / 2) + 1}`;
  const fenced = withoutExpiry.filter(({ hint: todo }) => todo === "").map(({ node }) => node);
  return (
    <ul class="list">
      <Condition
        holds="Every running VM would restart after a node failure"
        fails="Some VMs would not restart after a node failure"
        faults={describeUnprotected(proof.protection?.unprotected ?? [])}
      >
        {count(proof.protection?.running ?? 0, "running VM")} checked.
      </Condition>
      <Condition
        holds="A majority is left to decide"
        fails="No majority would be left"
        faults={
          votersMayFail > 0
            ? []
            : [`${majority}.${votersSilent === 0 ? " With three voters one can die; a witness is enough for the third." : ""}`]
        }
      >
        {majority}: {votersMayFail} more can fail.
      </Condition>
      <Condition
        holds="A silent node is known to run nothing"
        fails="Nobody would know whether a silent node still runs its VMs"
        faults={withoutExpiry
          .filter(({ hint: todo }) => todo !== "")
          .map(({ node, reason: why, hint: todo }) => `${node}: ${why}. ${todo}`)}
      >
        A node that hears nothing from the leader stops its VMs, and its watchdog sees to that. The others wait until that time is over.
        {fenced.length > 0 && ` Switched off by a power device instead: ${names(fenced)}.`}
      </Condition>
      <Condition
        holds="Other nodes reach the disks"
        fails="Some disks would go with their node"
        faults={describeUnprotected(proof.unrecoverable)}
      >
        No running VM depends on a disk or image that only its own node has.
        {proof.lockedPools.map(
          ({ pool, lockedMs }) =>
            ` In pool ${pool} the disks of a dead node stay locked ${lockedMs === 0 ? "until it is back" : `for up to ${duration(lockedMs)}`}.`,
        )}
      </Condition>
      <Condition
        holds="There is room for every VM"
        fails={proof.verdict === "unproven" ? "It could not be shown that there is room" : "There would be no room for every VM"}
        faults={[
          ...proof.unsurvivable.map(({ text }) => sentence(inGib(text))),
          ...proof.unproven.map((loss) => `Not shown for the loss of ${loss}.`),
        ]}
      >
        {vmsUnderHa === 0
          ? "No VM runs under HA."
          : `After each loss ${vmsUnderHa === 1 ? "the VM under HA has" : `all ${vmsUnderHa} VMs under HA have`} a place. A second program has checked this proof.`}{" "}
        {proof.tolerate > 0 || proof.tolerateZones ? (
          "This capacity is reserved for failover: a new VM that would use it stays pending."
        ) : (
          <>
            New VMs may take this room, unless you set <a href="/settings?q=ha.tolerate">ha.tolerate</a>.
          </>
        )}
      </Condition>
    </ul>
  );
}

interface ConditionProps {
  holds: string;
  fails: string;
  /** Empty: it holds. */
  faults: readonly string[];
  /** Why it holds. */
  children: ComponentChildren;
}

function Condition({ holds, fails, faults, children }: ConditionProps): JSX.Element {
  return (
    <li>
      {faults.length === 0 ? <State shape="run">{holds}</State> : <State shape="wait">{fails}</State>}
      {faults.length === 0 && <p class="soft">{children}</p>}
      {faults.slice(0, MOST_LINES).map((text) => (
        <p key={text} class="soft">
          {text}
        </p>
      ))}
      {faults.length > MOST_LINES && <p class="soft">and {faults.length - MOST_LINES} more</p>}
    </li>
  );
}
