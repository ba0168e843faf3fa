// A call of a service, as an instance answers it. `service/formats.ts` encodes it.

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
  /**
   * Only a command has a caller. Earlier releases treat an entry with a caller as damaged: see the
   * feature `callers`.
   */
  readonly caller?: string | undefined;
}
