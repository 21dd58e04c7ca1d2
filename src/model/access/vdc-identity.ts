/**
 * A vdc's name can pass to another tenant. A row that keeps its vdc from being deleted may refer to it by name. Whatever outlives it, such as
 * an event, a usage record, a backup in its store or a certificate, carries its ID. Pure.
 */
import { DEFAULT_VDC } from "../vm/vm.ts";
import type { Vdc } from "./vdc.ts";

type Vdcs = { vdcs: ReadonlyMap<string, Vdc> };

/** It is never deleted, so it needs no ID of its own in each cluster. */
export const DEFAULT_VDC_ID = "00000000-0000-8000-8000-000000000000";

/** Whose a record is. */
export interface VdcStamp {
  vdc: string;
  /** Absent for `default`, and for a vdc that did not exist. */
  vdcId?: string;
}

/** @param row that of the vdc, if it has one */
export function stampVdc(vdc: string, row: Vdc | undefined): VdcStamp {
  return row === undefined || vdc === DEFAULT_VDC ? { vdc } : { vdc, vdcId: row.id };
}

/** False if the record's vdc has been deleted, whether or not another has its name. */
export function isOfPresentVdc({ vdcs }: Vdcs, { vdc = "", vdcId }: Partial<VdcStamp>): boolean {
  return vdc === DEFAULT_VDC || (vdcId !== undefined && vdcs.get(vdc)?.id === vdcId);
}

/** @param visible the names of the reader's vdcs; null if they see all */
export function isRecordVisible(view: Vdcs, visible: ReadonlySet<string> | null, record: Partial<VdcStamp>): boolean {
  return visible === null || (visible.has(record.vdc ?? "") && isOfPresentVdc(view, record));
}

/** A name that no vdc can have. */
export function nameDeletedVdc(name: string): string {
  return `${name} (deleted)`;
}

/** Another such name, for a backup whose VM has come back from a pool's record in another vdc. */
export function nameDisputedVdc(name: string): string {
  return `disputed:${name}`;
}

/** For a credential that is limited to these vdcs. */
export function listVdcIds({ vdcs }: Vdcs, names: readonly string[]): string[] {
  return names.flatMap((name) => (name === DEFAULT_VDC ? DEFAULT_VDC_ID : (vdcs.get(name)?.id ?? [])));
}

/**
 * The names of those of a credential's vdcs that still exist.
 * @param limit IDs, or names if roost 0.1.0 issued it
 * @param revision when it was issued
 */
export function resolveVdcLimit({ vdcs }: Vdcs, limit: readonly string[], revision: number): string[] {
  const named = [...vdcs.values()].filter(
    ({ id, name, createdRevision }) =>
      name !== DEFAULT_VDC && (limit.includes(id) || (limit.includes(name) && createdRevision <= revision)),
  );
  const hasDefault = limit.includes(DEFAULT_VDC_ID) || limit.includes(DEFAULT_VDC);
  return [...(hasDefault ? [DEFAULT_VDC] : []), ...named.map(({ name }) => name)].toSorted();
}
