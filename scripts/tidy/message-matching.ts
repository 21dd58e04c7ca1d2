/**
 * roost passes data, not sentences: code reads an error's `fault`, a finding's `about` and a problem's `code`, and never their text. Only the
 * messages of other programs have to be matched, because they have no codes.
 */
import { type Files } from "./checks.ts";

const TEXT = String.raw`\b(?:message|what|reason|why\w*|where|warning|cause|hint|detail|subject|problem|title)\b`;
const MATCHING = new RegExp(
  String.raw`${TEXT}[)!?]*\.(?:includes|startsWith|endsWith|match|matchAll|search|indexOf|replace|replaceAll|split)\(|\.(?:test|exec)\([^()]*${TEXT}[^()]*\)`,
);

const FOREIGN = "It reads the message of another program or library.";
const DISPLAY = "It only lays the text out, and decides nothing.";

const ALLOWED: Readonly<Record<string, string>> = {
  "src/agent/guest-agents/guest.ts": FOREIGN,
  "src/api/vm/guest-channel.ts": FOREIGN,
  "src/api/vm/guest-exec.ts": FOREIGN,
  "src/api/vm/guest-files.ts": FOREIGN,
  "src/agent/agent.ts": "It logs an error once, even if a number in it changes.",
  "src/api/messages/events.ts": DISPLAY,
  "src/api/vm/cloud-config.ts": FOREIGN,
  "src/base/errors.ts": DISPLAY,
  "src/base/files/no-follow.ts": FOREIGN,
  "src/base/files/runtime-dirs.ts": FOREIGN,
  "src/base/rpc/client.ts": FOREIGN,
  "src/base/rpc/json.ts": FOREIGN,
  "src/base/rpc/peer-certificate.ts": "It is the subject of a certificate.",
  "src/base/text/json.ts": DISPLAY,
  "src/base/text/yaml.ts": FOREIGN,
  "src/cli/client/context.ts": "It is the subject of a certificate.",
  "src/cli/commands/vm/vm.ts": DISPLAY,
  "src/cli/program.ts": FOREIGN,
  "src/cloud/vsphere/soap.ts": FOREIGN,
  "src/controllers/self-test/run.ts": "It hides hints that name a canary, which is gone by the time that anyone reads them.",
  "src/hypervisor/libvirt/guest-agents.ts": FOREIGN,
  "src/network/edge/certificates.ts": FOREIGN,
  "src/hypervisor/libvirt/health.ts": FOREIGN,
  "src/hypervisor/libvirt/rpc/errors.ts": FOREIGN,
  "src/model/access/identity-provider.ts": "It is the subject of an account at the identity provider.",
  "src/model/import/verdicts.ts": "It is a path in another program's XML.",
  "src/network/edge/certificate-thread.ts": FOREIGN,
  "src/network/linux.ts": FOREIGN,
  "src/state/settle.ts": FOREIGN,
  "src/storage/ceph/client.ts": FOREIGN,
  "src/storage/dir/pool.ts": FOREIGN,
  "src/storage/import/convert.ts": FOREIGN,
  "src/storage/import/vmdk.ts": "It is a field of a VMDK descriptor.",
  "src/storage/rbd/status.ts": FOREIGN,
  "src/ui/components/finding.tsx": DISPLAY,
  "src/ui/console/connection.ts": DISPLAY,
};

export function messageMatchingFindings(files: Files): string[] {
  return [...files].flatMap(([path, source]) => {
    if (!/^src\/(?!gen\/).*\.tsx?$/.test(path)) return [];
    const line = source.split("\n").findIndex((text) => !/^\s*(?:\/\/|\/?\*)/.test(text) && MATCHING.test(text));
    if (Object.hasOwn(ALLOWED, path)) return line < 0 ? `${path}: no longer matches a message; remove it from the list` : [];
    return line < 0 ? [] : `${path}:${line + 1}: it matches on a message; add a code or a field instead`;
  });
}
