/** The template list. */
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes, formatMib } from "../../base/units.ts";
import type { ListTemplatesResponse__Output } from "../../gen/roost/v1/snapshot.ts";
import { hasRole, useQuery } from "../client/store.ts";
import { StatusBadge } from "../components/basics.tsx";
import { DeleteButton } from "../components/form/button.tsx";
import { Table, Timestamp } from "../components/table.tsx";
import { formatCpuCount } from "../../model/vm/cpu-share.ts";

export function Templates(): JSX.Element {
  const { value, error } = useQuery<ListTemplatesResponse__Output>("/templates", ["template", "task"]).value;
  const rows = value?.templates;
  return (
    <>
      <div>
        <h1>{rows === undefined ? "Templates" : rows.length === 0 ? "No templates yet." : formatCount(rows.length, "template")}</h1>
        <p class="soft">
          A template holds the disks and configuration for new VMs. To create one, stop a VM and choose Create template in its More menu. To
          move one between clusters, use <code>roost template download</code> and <code>roost template upload</code>.
        </p>
      </div>
      <Table
        rows={rows}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ name, description, vdc }) => [name, description, vdc]}
        columns={[
          ["Name", ({ name }) => name],
          [
            "State",
            ({ state }) =>
              state === "ready" ? <StatusBadge shape="run">ready</StatusBadge> : <StatusBadge shape="go">creating</StatusBadge>,
            "lo",
          ],
          ["Description", ({ description }) => description || "–", "text lo"],
          ["Created", ({ createdAtMs, capturedAtMs }) => <Timestamp ms={capturedAtMs || createdAtMs} />, "lo"],
          ["CPUs", ({ definition }) => formatCpuCount(definition), "n lo"],
          ["Memory", ({ definition }) => formatMib(definition?.memoryMib ?? 0), "n lo"],
          ["Disk size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
        ]}
        actions={(template) => (
          <>
            {hasRole("operator", template.vdc) && template.state === "ready" && (
              <a class="btn" href={`/create?template=${encodeURIComponent(template.name)}`}>
                Create VM<span class="hear"> from {template.name}</span>
              </a>
            )}
            <DeleteButton
              what={`template ${template.name}`}
              vdc={template.vdc}
              form={(forms) => forms.actionForm("template", "DeleteTemplate", template)}
            />
          </>
        )}
      />
    </>
  );
}
