/** The steps of docs/how-to/restore.md#read-disks, which each driver's test runs on its real storage. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { VolumeTags } from "../../src/model/volume/tags.ts";
import { readGuide } from "./guide.ts";

/** The guide reads the first of these. The second is there to be mistaken for it. */
export function listGuideTags(disk: string, snapshot: string): Map<string, VolumeTags> {
  return new Map([
    [disk, { role: "disk", vm: "web1", disk: "vda", name: "-" }],
    [snapshot, { role: "snapshot", vm: "web1", disk: "vda", name: "before@noon" }],
  ]);
}

/** Returns the first code block in this language after the heading. */
export function readGuideBlock(heading: string, language = "sh"): string {
  const guide = readGuide("restore#read-disks");
  const section = guide.split("\n### ").find((one) => one.startsWith(heading));
  const block = section?.split(`\`\`\`${language}\n`)[1]?.split("```")[0];
  if (block === undefined) throw new Error(`the guide has no ${language} block under "${heading}"`);
  return block;
}

/** Runs the section's commands in `dir`, and returns the disk that they have written. */
export function followGuide(heading: string, dir: string, variables: Record<string, string>): Buffer {
  const options = { cwd: dir, env: { ...process.env, ...variables }, stdio: "pipe" } as const;
  execFileSync("bash", ["-euo", "pipefail", "-c", readGuideBlock(heading)], options);
  return readFileSync(join(dir, "web1.raw"));
}
