// A call of a service, in the form in which a replica runs it. `service/formats.ts` encodes it.

/** A command or query, with its input as each version has parsed it. */
export interface Call {
  /** Empty for a command of `apply`. */
  readonly name: string;
  readonly key: string;
  /** The versions in which the call may run, both inclusive. */
  readonly firstVersion: number;
  readonly lastVersion: number;
  /** One input for all these versions, or one for each. */
  readonly inputs: readonly unknown[];
  /** Earlier releases treat an entry with a caller as damaged: see the feature `callers`. */
  readonly caller?: string | undefined;
  /**
   * The query does not say who asks, and fails if it reads `context.caller`. So any answer that it
   * gives is right for every caller.
   */
  readonly hidesCaller?: boolean | undefined;
}
