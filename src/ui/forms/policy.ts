/** The form that enables or disables a policy. */
import { type Form, confirmForm } from "./form.ts";

export function setPolicyEnabled(name: string, enabled: boolean): Form {
  const title = `${enabled ? "Enable" : "Disable"} ${name}`;
  const about = enabled ? "It applies whenever one of its VMs starts or migrates." : "It has no effect until you enable it again.";
  const call = { method: "PATCH", path: `/policies/${name}`, body: { enabled } };
  const words = ["policy", enabled ? "enable" : "disable", name];
  return { ...confirmForm(title, about, call, words), warnings: ({ warnings }: { warnings: string[] }) => warnings };
}
