// What the client and the node agree on about idempotency keys.

/**
 * The keys that `kommander/client` makes up for its writes begin with this. It can do without them, so they never get more than
 * half of a partition's sessions.
 */
export const clientKeyPrefix = '~c~';
