// What the client and the node agree on about idempotency keys.

/**
 * The prefix of the keys that `kommander/client` makes up for its writes. The client also works
 * without these keys, so they may occupy at most half of a partition's session table.
 */
export const clientKeyPrefix = '~c~';
