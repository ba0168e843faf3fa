// Notes: internal metadata attached to an error, which the library needs and its users do not.
// Messages are for people and may change, so no code parses them. A note is not enumerable, and is
// not sent to other threads.

export interface ErrorNotes {
  /**
   * For INVALID_OPTION: the message after the option's name, so that a command-line flag can
   * replace the name.
   */
  readonly ofOption?: string;
  /** Set if something other than a node answered at an address: the message without its advice. */
  readonly ofWrongPort?: string;
  /** The statement of SQL that has failed, if the message does not name it. */
  readonly statement?: string;
  /** The statement of SQL that was refused for its kind, as the message shows it. */
  readonly ofRefusedKind?: string;
  /** The file of the migration that has failed. */
  readonly file?: string;
  /** A connection was closed because its PINGs got no answer. */
  readonly isUnanswered?: boolean;
  /** For INVALID_OPTION: the adapter may belong to a node that still runs. */
  readonly isAdapterReused?: boolean;
}

const notesKey: unique symbol = Symbol('notes');

export function withNotes<Noted extends Error>(error: Noted, notes: ErrorNotes): Noted {
  const value = { ...notesOf(error), ...notes };
  return Object.defineProperty(error, notesKey, { value, configurable: true });
}

export function notesOf(error: unknown): ErrorNotes {
  return (Object(error) as { readonly [notesKey]?: ErrorNotes })[notesKey] ?? {};
}
