/** What the lab stands on: namespaces of this machine, or plain processes on loopback where those are refused. */
import type { NodeLocation } from "./agent.ts";
import type { LabProcess } from "./processes.ts";

/** A node's folders and addresses. */
export interface LabNodeConfig extends NodeLocation {
  /** 1, 2, … */
  index: number;
  /** The node's own folder; `data`, `log` and `host` lie in it. */
  dir: string;
}

export interface NetworkState {
  /** False while the node receives nothing. */
  in: boolean;
  /** False while nothing that the node sends arrives. */
  out: boolean;
}

export type CutDirection = "in" | "out" | "both";

export interface LabBackend {
  readonly kind: "namespaces" | "loopback";
  /** Networks and folders that all nodes share; called once, before any powerOn. */
  setUp(places: readonly LabNodeConfig[]): Promise<void>;
  /** Starts the node's init (and with it libvirtd, and the agent if the node has an agent.argv). Ends when it can be used. */
  powerOn(place: LabNodeConfig): Promise<void>;
  /** kill -9 of everything at once; ends when nothing of it is left. */
  powerOff(place: LabNodeConfig): Promise<void>;
  isOn(place: LabNodeConfig): boolean;
  processes(place: LabNodeConfig): LabProcess[];
  /** The command line that runs `argv` inside the node. */
  inside(place: LabNodeConfig, argv: readonly string[]): string[];
  /** Starts the agent from the node's agent.argv, or libvirtd, unless it runs. */
  start(place: LabNodeConfig, what: "agent" | "libvirtd"): Promise<void>;
  cut(place: LabNodeConfig, direction: CutDirection): Promise<void>;
  heal(place: LabNodeConfig): Promise<void>;
  network(place: LabNodeConfig): Promise<NetworkState>;
  /** Ends everything and takes away all but the base folder. Must also work on what a broken-off lab left. */
  tearDown(places: readonly LabNodeConfig[]): Promise<void>;
}
