// The type of an answer as the command line gets it. A node sends `undefined` as `null`, so a test
// for `undefined` alone would be wrong, and with the node's own types it would compile.

/** The node's type `Sent` after its way through JSON. */
export type Wire<Sent> = Sent extends undefined
  ? null | undefined
  : Sent extends readonly unknown[]
    ? { [Key in keyof Sent]: Wire<Sent[Key]> }
    : Sent extends object
      ? { [Key in keyof Sent]: Wire<Required<Sent>[Key]> }
      : Sent;
