/** Puts the Raft log and the state on simulated disks, in place of LevelDB. Each belongs to its directory, and moves with it. */
import { precondition } from "../../../src/base/errors.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import { LevelLog } from "../../../src/raft/storage/leveldb.ts";
import { currentProcess, Database } from "./kernel.ts";

interface Connection {
  batch(operations: never, options: { sync: boolean }): Promise<void>;
  close(): Promise<void>;
}

/** Like LevelDB, it stays locked until it is closed or its process exits. */
function openDatabase<T extends Connection>(path: string, connect: (database: Database) => T): T {
  const process = currentProcess();
  const { mounts, databases, simulation } = process.machine;
  mounts.createDirectories(path);
  const directory = mounts.get(path);
  if (!databases.has(directory)) databases.set(directory, new Database(process.machine, process.level));
  const database = databases.get(directory)!;
  if (database.holder?.dead === false) throw precondition("data-directory-locked", `${path} is in use by another process`);
  database.holder = process;
  const connection = connect(database);
  return {
    ...connection,
    batch(operations, options) {
      if (process.level !== database.level) simulation.observer.onForeignWrite(process, path);
      return connection.batch(operations, options);
    },
    async close() {
      await connection.close();
      if (database.holder === process) database.holder = null;
    },
  };
}

export function useSimulatedDatabases(): void {
  StateDb.open = async (path, gather) => {
    const connection = openDatabase(path, (database) => database.openState(currentProcess()));
    return new StateDb(connection, path, gather);
  };
  LevelLog.open = async (path, options) => {
    const process = currentProcess();
    const connection = openDatabase(path, (database) => ({ ...database.openLog(process), mark: database.openMark(process) }));
    return await LevelLog.fromDatabase(connection, connection.mark, path, options);
  };
}
