// A transport tells why a connection has failed as text (`Transport.failureOf`), in which the
// system's errors have their codes. These are the codes for the faults that our own transports
// detect, so that the diagnosis does not depend on the words around them.

export const ConnectionFault = {
  /** The other side closed the connection or its stream without an error. */
  closed: 'CONNECTION_CLOSED',
  /** A server answered that does not speak the protocol of nodes. */
  notANode: 'NOT_A_NODE',
} as const;
export type ConnectionFault = (typeof ConnectionFault)[keyof typeof ConnectionFault];

/** The statuses with which a proxy says that it does not reach the server behind it. */
const gatewayStatuses: readonly number[] = [502, 503, 504];

/** The reason for an HTTP response that no node would give. */
export function foreignAnswer(status: number, contentType?: string): string {
  const answered = `answered with HTTP status ${status}${contentType ? `, ${contentType}` : ''}`;
  return gatewayStatuses.includes(status)
    ? withFaultCode(`${answered}: a proxy without its node`, ConnectionFault.closed)
    : withFaultCode(`${answered}: not a node`, ConnectionFault.notANode);
}

/** The reason for people, followed by its code. */
export function withFaultCode(reason: string, fault: ConnectionFault): string {
  return `${reason} [${fault}]`;
}
