// How a request says when it was sent, and how a node tells a caller its time. Both are
// milliseconds since 1970. The contract is docs/reference/http-api.md.

/** The name of a request's header, or of a parameter in its header `accept`. */
export const sentHeader = 'kommander-sent-ms';
/** The node's time, in the answer to a request whose date was wrong by more than a second. */
export const timeHeader = 'kommander-time-ms';
