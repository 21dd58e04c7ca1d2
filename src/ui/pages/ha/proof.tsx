/** Why the cluster survives the loss of a node, or why not: what has to hold, and whether it does. */
import type { ComponentChildren, JSX } from "preact";
import { describeProtection, describeUnprotected, type HaStatus, useHaStatus } from "../../view-models/forecasts.ts";
import { Code, Skeleton, ErrorMessage, StatusBadge } from "../../components/basics.tsx";
import { pluralize, formatAge, convertToGib, formatNames, toSentence } from "../../format/text.ts";

const MAX_LINES = 8;

export function ProofPage(): JSX.Element {
  const { value, error } = useHaStatus();
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what="The proof could not be made." error={error} />;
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
  const { value, error } = useHaStatus();
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what="The proof could not be made." error={error} />;
  return (
    <section>
      <h2>{describeProtection(value)[0]}</h2>
      <Conditions proof={value} />
    </section>
  );
}

function Conditions({ proof }: { proof: HaStatus }): JSX.Element {
  const { voters, votersUnreachable, votersMayFail, haEnabledVms, withoutExpiry } = proof;
  const majority = `${voters - votersUnreachable} of ${pluralize(voters, "voter")} ${voters - votersUnreachable === 1 ? "answers" : "answer"}, and a majority is ${Math.floor(voters / 2) + 1}`;
  const fenced = withoutExpiry.filter(({ hint }) => hint === "").map(({ node }) => node);
  return (
    <ul class="list">
      <Condition
        holds="Every running VM would restart after a node failure"
        fails="Some VMs would not restart after a node failure"
        problems={describeUnprotected(proof.protection?.unprotected ?? [])}
      >
        {pluralize(proof.protection?.running ?? 0, "running VM")} checked.
      </Condition>
      <Condition
        holds="A majority is left to decide"
        fails="No majority would be left"
        problems={
          votersMayFail > 0
            ? []
            : [`${majority}.${votersUnreachable === 0 ? " With three voters one can die; a witness is enough for the third." : ""}`]
        }
      >
        {majority}: {votersMayFail} more can fail.
      </Condition>
      <Condition
        holds="A silent node is known to run nothing"
        fails="Nobody would know whether a silent node still runs its VMs"
        problems={withoutExpiry.filter(({ hint }) => hint !== "").map(({ node, reason, hint }) => `${node}: ${reason}. ${hint}`)}
      >
        A node that hears nothing from the leader stops its VMs, and its watchdog sees to that. The others wait until that time is over.
        {fenced.length > 0 && ` Switched off by a power device instead: ${formatNames(fenced)}.`}
      </Condition>
      <Condition
        holds="Other nodes reach the disks"
        fails="Some disks would go with their node"
        problems={describeUnprotected(proof.unrecoverable)}
      >
        No running VM depends on a disk or image that only its own node has.
        {proof.lockedPools.map(
          ({ pool, lockedMs }) =>
            ` In pool ${pool} the disks of a dead node stay locked ${lockedMs === 0 ? "until it is back" : `for up to ${formatAge(lockedMs)}`}.`,
        )}
      </Condition>
      <Condition
        holds="There is room for every VM"
        fails={proof.verdict === "unproven" ? "It could not be shown that there is room" : "There would be no room for every VM"}
        problems={[
          ...proof.unsurvivable.map(({ text }) => toSentence(convertToGib(text))),
          ...proof.unproven.map((loss) => `Not shown for the loss of ${loss}.`),
        ]}
      >
        {haEnabledVms === 0
          ? "No VM runs under HA."
          : `After each loss ${haEnabledVms === 1 ? "the VM under HA has" : `all ${haEnabledVms} VMs under HA have`} a place. A second program has checked this proof.`}{" "}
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
  problems: readonly string[];
  /** Why it holds. */
  children: ComponentChildren;
}

function Condition({ holds, fails, problems, children }: ConditionProps): JSX.Element {
  return (
    <li>
      {problems.length === 0 ? <StatusBadge shape="run">{holds}</StatusBadge> : <StatusBadge shape="wait">{fails}</StatusBadge>}
      {problems.length === 0 && <p class="soft">{children}</p>}
      {problems.slice(0, MAX_LINES).map((text) => (
        <p key={text} class="soft">
          {text}
        </p>
      ))}
      {problems.length > MAX_LINES && <p class="soft">and {problems.length - MAX_LINES} more</p>}
    </li>
  );
}
