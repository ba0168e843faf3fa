// A call of a service, in the form in which a replica runs it. `service/formats.ts` encodes it.

/** A command or query, with its input as each version has parsed it. */
export interface Call {
  /** Empty for a machine with a single `apply` function, whose commands have no names. */
  readonly name: string;
  readonly key: string;
  /** The versions in which the call may run, both inclusive. */
  readonly firstVersion: number;
  readonly lastVersion: number;
  /** One input for all these versions, or one for each. */
  readonly inputs: readonly unknown[];
  readonly caller?: string | undefined;
  /**
   * The caller is withheld, and the query fails if it reads `context.caller`. So an answer can be
   * shared by all callers.
   */
  readonly hidesCaller?: boolean | undefined;
  /** A consumer of the same service makes this call for an event, so it passes a full journal. */
  readonly isOfHandler?: boolean | undefined;
}
