import type { RpcClient } from "../base/rpc/client.ts";

export interface NewFile {
  write: (bytes: Uint8Array) => Promise<void>;
  /** The file has its name on the disk when this resolves. */
  commit: () => Promise<void>;
  /** Nothing of it is left. */
  discard: () => Promise<void>;
}

/** A text in a file of its own, which the user changes in an editor. */
export interface Draft {
  path: string;
  /** Returns the text when the editor has ended. */
  edit: () => Promise<string>;
  /** Deletes the file. */
  discard: () => Promise<void>;
}

export interface RawIo {
  input: () => AsyncIterable<Uint8Array>;
  /** Resolves when the bytes are taken. */
  write: (bytes: Uint8Array) => Promise<void>;
  /** From now on each key comes as it is pressed, Ctrl-C too. Returns how to end that; null if standard input is no terminal. */
  enterRawMode: () => (() => void) | null;
}

export interface ActiveDryRun {
  /** Returns a client that turns changing calls into dry runs. */
  wrap(client: RpcClient): RpcClient;
  /** Ends the command, and reports that it would take this step next. */
  skip(step: string): never;
}

/** Everything outside of the command line, passed in, so that commands run in tests as in a shell. */
export interface Io {
  /** Adds nothing to the text. */
  out: (text: string) => void;
  err: (text: string) => void;
  env: Record<string, string | undefined>;
  /** Standard output is a terminal: use colours, and cut tables to its width. */
  isTerminal: boolean;
  /** Standard error is a terminal: update the progress in place. */
  isErrTerminal: boolean;
  /** Standard output, if it is a terminal on which a text can take the place of the one before; otherwise null. */
  screen: { show: (text: string) => void } | null;
  nowMs: () => number;
  newId: () => string;
  readFile: (path: string) => Promise<string>;
  writeFile: (path: string, text: string) => Promise<void>;
  /** Whether other users of this machine can read that file; null: the target of standard output. Nobody else can read a pipe or a terminal. */
  isWorldReadable: (path: string | null) => boolean;
  /** Writes a file completely or not at all, readable only by its owner. Refuses if it exists already. */
  createFile: (path: string) => Promise<NewFile>;
  readStdin: () => Promise<string>;
  /** Standard input and output as bytes. */
  raw: RawIo;
  /** Runs another program on the user's terminal, and returns its exit code. */
  run: (command: readonly [string, ...string[]]) => Promise<number>;
  /** The program and the arguments with which roost is started again. */
  ownProgram: readonly string[];
  /** Asks for a line that is not shown while it is typed; null if there is no terminal. */
  askSecret: ((question: string) => Promise<string>) | null;
  /** Asks a question on the terminal, and returns the answer, which may be empty; null if there is no terminal. */
  ask: ((question: string) => Promise<string>) | null;
  /** Makes a draft with this file name; null if there is no terminal for an editor. */
  openDraft: ((name: string, text: string) => Promise<Draft>) | null;
  homeDir: string;
  /** The dry run that is in progress; null if the command runs for real. */
  dryRun?: () => ActiveDryRun | null;
  /** Given when the user interrupts. */
  signal: AbortSignal;
}

export function isDryRun(io: Io): boolean {
  return (io.dryRun?.() ?? null) !== null;
}

/** Every client of a command that has --dry-run must pass through here. */
export function guardDryRun(io: Io, client: RpcClient): RpcClient {
  return io.dryRun?.()?.wrap(client) ?? client;
}

const ANSI_CODES = { bold: 1, dim: 2, red: 31, green: 32, yellow: 33, cyan: 36 } as const;
export type Color = keyof typeof ANSI_CODES;

/** Colours only on a terminal; https://no-color.org */
export function colorize(io: Io, color: Color, text: string, where: "out" | "err" = "out"): string {
  const on = (where === "out" ? io.isTerminal : io.isErrTerminal) && (io.env["NO_COLOR"] ?? "") === "" && io.env["TERM"] !== "dumb";
  return on ? `\u001b[${ANSI_CODES[color]}m${text}\u001b[0m` : text;
}

/** Returns a function that paints each state in its colour, and leaves other states plain. */
export function statePainter(colours: Readonly<Record<string, Color>>): (io: Io, state: string) => string {
  return (io, state) => (colours[state] === undefined ? state : colorize(io, colours[state], state));
}
