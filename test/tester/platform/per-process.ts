import { findProcess, outsideProcesses } from "./kernel.ts";

/** The tester applies commands to its own copy of the state, outside of any process. */
const testerVariables = new Map<unknown, unknown>();

/** Returns an object that stands for a separate one in each simulated process. The loader wraps the product's module-level state in it. */
export function perProcess<T extends object>(create: () => T): T {
  const find = (): T => {
    const variables = findProcess()?.variables ?? testerVariables;
    if (!variables.has(create)) variables.set(create, create());
    return variables.get(create) as T;
  };
  return new Proxy({} as T, {
    get(_, key) {
      const value: unknown = Reflect.get(find(), key);
      return typeof value === "function" ? value.bind(find()) : value;
    },
    set: (_, key, value) => Reflect.set(find(), key, value),
  });
}

const modules = new Map<string, Promise<unknown>>();

/** Loads a module while virtual time stands still, so that a run is the same whether or not an earlier one has loaded it. */
export function importLazily(key: string, load: () => Promise<unknown>): Promise<unknown> {
  const process = findProcess();
  if (process === undefined) return load();
  if (!modules.has(key)) modules.set(key, outsideProcesses(load));
  return process.simulation.waitForReal(process, modules.get(key)!);
}
