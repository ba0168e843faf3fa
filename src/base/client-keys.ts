// What the client and the node agree on about idempotency keys.

/**
 * The prefix of the keys that `kommander/client` makes up for its writes. The client can do without
 * these keys, so they never get more than half of a partition's sessions.
 */
export const clientKeyPrefix = '~c~';
