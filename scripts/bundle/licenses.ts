/** The licences of everything that the binary has in it besides roost. The packages are those that esbuild has put in, so none is forgotten. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";

/** In the binary without being bundled: Node itself, and the native code of LevelDB. */
const ALWAYS = [`node_modules/node-linux-${process.arch}`, "node_modules/classic-level"] as const;
const LICENSE = /(^|\/)(licen[cs]e|copying|notice)[^/]*$/i;
const RULE = "=".repeat(80);

/**
 * A list of the packages, and after it the text of each licence.
 * @param inputs paths of bundled files, from the root of the source tree
 * @throws if a package does not say its licence: then nobody may be given the binary
 */
export function collectLicenses(root: string, inputs: Iterable<string>): string {
  const bundled = [...inputs].flatMap((path) => /^(?:.*\/)?node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? []);
  const packages = [...new Set([...ALWAYS, ...bundled])]
    .map((folder) => packageIn(join(root, folder)))
    .toSorted((a, b) => a.name.localeCompare(b.name, "en"));
  return [
    "roost is under the Apache License 2.0. This program also has these packages in it.",
    "https://www.npmjs.com/package/NAME has the source of each.",
    "",
    ...packages.map(({ name, license }) => `${name.padEnd(44)} ${license}`),
    ...packages.flatMap(({ name, texts }) => texts.flatMap((text) => ["", RULE, name, "", text])),
    "",
  ].join("\n");
}

function packageIn(folder: string): { name: string; license: string; texts: string[] } {
  const { name, version, license } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8")) as Record<string, string | undefined>;
  const files = globSync("**", { cwd: folder, exclude: (path) => path.endsWith("node_modules") }).filter((path) => LICENSE.test(path));
  if (license === undefined) throw new Error(`${folder} does not say its licence`);
  return { name: `${name} ${version}`, license, texts: files.toSorted().map((path) => readFileSync(join(folder, path), "utf8").trim()) };
}
