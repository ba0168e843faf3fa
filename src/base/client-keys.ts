// The prefixes by which a node tells the idempotency keys that the library makes up from those that
// callers choose.

/**
 * The prefix of the keys that `kommander/client` makes up for its writes. The client also works
 * without these keys, so they may occupy at most half of a partition's session table.
 */
export const clientKeyPrefix = '~c~';

/** The prefix of the keys that the key-value server makes up. No key of an HTTP client has it. */
export const serverKeyPrefix = '\t';
