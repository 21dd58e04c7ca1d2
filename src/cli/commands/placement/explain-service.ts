/** roost explain, for a service. */
import { capitalize } from "../../../base/text/case.ts";
import type { RoleExplanation__Output } from "../../../gen/roost/v1/autoscale.ts";
import { formatDemand } from "../../../model/service/scaling.ts";
import type { Session } from "../../client/session.ts";
import { formatTable } from "../../output/table.ts";
import { formatTime } from "../../output/time.ts";

export async function explainService(session: Session, service: string): Promise<void> {
  const answer = await session.call("AutoscaleService", "ExplainService", { service });
  if (session.isStructured) return session.print(session.json("ExplainServiceResponse")(answer));
  if (answer.problem !== "") session.io.err(`warning: there are no current measurements: ${answer.problem}\n`);
  const rows = answer.scalings.map(({ atMs, role, from, to, actor, demands }) => [
    formatTime(atMs),
    role,
    `${from} → ${to}`,
    actor,
    demands.map(formatDemand).join("; "),
  ]);
  const changes =
    rows.length === 0 ? `Service ${answer.name} has not been scaled.\n` : formatTable(["TIME", "ROLE", "CHANGE", "BY", "LOAD"], rows);
  session.io.out([...answer.roles.map(formatRole), changes].join("\n"));
}

function formatRole({ role, wanted, ready, min, max, reason, demands, problems }: RoleExplanation__Output): string {
  return [
    `Role ${role}: ${ready} of ${wanted} ready${min === max ? "" : ` (range: ${min} to ${max})`}`,
    ...(reason === "" ? [] : [`${capitalize(reason)}.`]),
    ...demands.map(formatDemand),
    ...problems.map(({ source, problem }) => `${source}: ${problem}`),
  ]
    .join("\n  ")
    .concat("\n");
}
