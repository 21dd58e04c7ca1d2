/** What a change would do, as the REST API answers under /plan (docs/rest.md#plans). */

export interface Trial<Answer = unknown> {
  /** What the call itself would answer. */
  answer: Answer;
  /** What would follow for VMs. Empty: nothing. */
  effects: Effect[];
  /** The events that the change itself would cause. */
  events: { kind: string; subjectName: string; message: string }[];
}

export interface Effect {
  /** Names. */
  vms: string[];
  /** For people, after the word "would": `start on n2`. */
  would: string;
}
