/** Patches dependencies that load files from their own directory, which does not exist in a single binary, or that are slow to load. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Plugin } from "esbuild";
import protobuf from "protobufjs";

/** Replaces the search for the native addons of LevelDB and libsodium with the embedded ones (assets in pkg.config.json). */
export function embeddedAddons(root: string): Plugin {
  const loader = join(root, "scripts", "bundle", "addon.ts");
  return {
    name: "embedded-addons",
    setup(build) {
      build.onLoad({ filter: /[\\/]classic-level[\\/]binding\.js$/ }, () => ({
        contents: `module.exports = require(${JSON.stringify(loader)}).lazyAddon("classic-level.node");`,
        loader: "js",
        resolveDir: root,
      }));
      // This package reads its addon as it loads, so the whole package must be lazy instead.
      build.onLoad({ filter: /[\\/]sodium-native[\\/]binding\.js$/ }, () => ({
        contents: `module.exports = require(${JSON.stringify(loader)}).loadAddon("sodium-native.node");`,
        loader: "js",
        resolveDir: root,
      }));
    },
  };
}

/** Loads a package whose default export is a function when that is first called. Unlike `await import()`, this suits synchronous callers. */
export function lazyFunction(root: string, name: string): Plugin {
  return replaceDefaultExport(root, name, `(...args) => require(${JSON.stringify(name)}).default(...args)`);
}

/** Loads a CommonJS package when one of its properties is first read. */
export function lazyObject(root: string, name: string): Plugin {
  return replaceDefaultExport(root, name, `new Proxy({}, { get: (_, key) => require(${JSON.stringify(name)})[key] })`);
}

function replaceDefaultExport(root: string, name: string, expression: string): Plugin {
  const namespace = `lazy-${name}`;
  return {
    name: namespace,
    setup(build) {
      build.onResolve({ filter: new RegExp(`^${name}$`), namespace: "file" }, ({ path }) => ({ path, namespace }));
      build.onLoad({ filter: /^/, namespace }, () => ({
        contents: `export default ${expression};`,
        resolveDir: root,
      }));
    },
  };
}

interface EmbeddedProto {
  /** The library file that loads a .proto from its own directory. */
  file: RegExp;
  proto: string;
  keepCase: boolean;
  /** The call to replace. */
  call: RegExp;
  options: string;
}

const REFLECTION_CALL = /protoLoader\.loadSync\(protoPath, constants_1\.PROTO_LOADER_OPTS\)/;

const EMBEDDED_PROTOS: EmbeddedProto[] = [
  {
    file: /[\\/]@grpc[\\/]reflection[\\/].*[\\/]reflection-v1\.js$/,
    proto: "@grpc/reflection/build/proto/grpc/reflection/v1/reflection.proto",
    keepCase: false,
    call: REFLECTION_CALL,
    options: "protoLoader.fromJSON(JSON_HERE, constants_1.PROTO_LOADER_OPTS)",
  },
  {
    file: /[\\/]@grpc[\\/]reflection[\\/].*[\\/]reflection-v1alpha\.js$/,
    proto: "@grpc/reflection/build/proto/grpc/reflection/v1alpha/reflection.proto",
    keepCase: false,
    call: REFLECTION_CALL,
    options: "protoLoader.fromJSON(JSON_HERE, constants_1.PROTO_LOADER_OPTS)",
  },
  {
    file: /[\\/]grpc-health-check[\\/].*[\\/]health\.js$/,
    proto: "grpc-health-check/proto/health/v1/health.proto",
    keepCase: true,
    call: /\(0, proto_loader_1\.loadSync\)\('health\/v1\/health\.proto', \{/,
    options: "(0, proto_loader_1.fromJSON)(JSON_HERE, {",
  },
];

/** Replaces `loadSync(path)` by `fromJSON(content)` in the gRPC libraries we use; fails the build when a new version looks different. */
export function embeddedProtos(root: string): Plugin {
  return {
    name: "embedded-protos",
    setup(build) {
      for (const entry of EMBEDDED_PROTOS) {
        build.onLoad({ filter: entry.file }, (args) => {
          const source = readFileSync(args.path, "utf8");
          if (!entry.call.test(source))
            throw new Error(`${args.path} has changed how it loads its .proto file; update scripts/bundle/plugins.ts`);
          const json = protoJson(join(root, "node_modules", entry.proto), entry.keepCase);
          return { contents: source.replace(entry.call, () => entry.options.replace("JSON_HERE", () => json)), loader: "js" };
        });
      }
    },
  };
}

function protoJson(path: string, keepCase: boolean): string {
  const root = new protobuf.Root();
  root.loadSync(path, { keepCase });
  root.resolveAll();
  return JSON.stringify(root.toJSON());
}
