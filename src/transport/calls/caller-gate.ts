// Decides whether a program may call this node: by the transport's security, and by the hook
// `authenticate` of the application. Routes and services reach the node only through the
// `PermittedCalls` that the gate returns, so none of them can skip authorization.

import { KommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { type HttpRequest, localNames, type RequestHead, signOfProxy } from '../../net/index.ts';
import type { CallCredentials, ClientCall } from '../../ports/authenticate.ts';
import type { NodeCalls } from '../../ports/calls.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { mayBeReached, tlsSocketOf } from '../security/security.ts';
import { unaskedCallError } from '../security/unasked-port.ts';
import type { NetworkNode } from '../shared/network-node.ts';

/**
 * Timeout in milliseconds for the application's `authenticate` hook, and for the authorizer that it
 * returns.
 */
export const hookMsMax = 5_000;
/** Limit of concurrent hook calls; a further call ends with QUEUE_FULL. */
export const hooksMax = 1_024;

/** What one caller can ask of the node. Each call may throw PERMISSION_DENIED. */
export interface PermittedCalls extends Pick<NodeCalls, 'propose' | 'read' | 'changeMembership'> {
  statusJson(): Promise<string>;
  members(): Promise<ReturnType<NodeCalls['members']>>;
  leader(
    partitionId: PartitionId,
  ): Promise<{ readonly nodeId: NodeId; readonly endpoint: Endpoint | undefined }>;
}

/**
 * Authenticates a request and returns the calls that it may make. Takes the whole body, because a
 * signature covers it. A thrown error is sent to the caller.
 */
export type Admit = (
  request: RequestHead,
  body: Uint8Array,
) => PermittedCalls | Promise<PermittedCalls>;

type GateNode = Pick<NetworkNode, 'context' | 'settings' | 'security' | 'refusals'>;
type RefusalCode = 'NOT_AUTHENTICATED' | 'PERMISSION_DENIED';

const refusalTexts = {
  'hook-refused': 'the application refuses',
  'hook-failed': 'the application could not verify',
  'hook-timeout': `the application has not decided within ${hookMsMax} ms about`,
};

/** The gate of one port. Certificates were checked when the connection was made. */
export function callerGate(node: GateNode): Admit {
  const { calls } = node.context;
  const { authenticate } = node.settings;
  const mode = node.settings.security?.mode;
  // Without `security` the node listens on loopback, which is for development.
  if (authenticate !== undefined && (mode === 'insecure' || mode === 'tls')) {
    const advice =
      'whoever reaches the port can act as a node, and so bypass authenticate: use mtls or a shared secret';
    node.context.observer({ level: 'warn', name: 'peers-not-authenticated', fields: { advice } });
  }
  const allCalls = permittedCalls(calls);
  const decide = hookRunner(node);
  const trustsLoopback = authenticate === undefined && !mayBeReached(node.settings.security);
  const isLocalName = localNames(node.context.clock);
  return async (request, body) => {
    const { method = '', url: path = '', headers } = request;
    // A client that had the shared secret could impersonate a node. So if there is a hook, clients
    // need not sign: the hook alone authenticates unsigned requests.
    const isLeftToHook = authenticate !== undefined && !('kommander-signature' in headers);
    const signatures = isLeftToHook ? undefined : node.security.requests;
    // CSRF protection: any web page can make a browser send a POST, with its client certificate or
    // its cookies. Only a signature shows that the user intended the call.
    if (signatures === undefined && headers.origin !== undefined) {
      throw new KommanderError('web pages may not call this port; nothing was done', {
        code: 'PERMISSION_DENIED',
        details: { reason: 'foreign-page' },
      });
    }
    const sign = trustsLoopback ? signOfProxy(request, isLocalName) : undefined;
    if (sign !== undefined) throw proxiedError(sign);
    const problem = unaskedCallError(node) ?? signatures?.check({ method, path, headers, body });
    if (problem !== undefined) throw problem;
    if (authenticate === undefined) return allCalls;
    const credentials = credentialsOf(request, signatures !== undefined);
    const authorize = await decide('NOT_AUTHENTICATED', () => authenticate(credentials));
    if (authorize === true) return allCalls;
    if (typeof authorize !== 'function') throw refusal('NOT_AUTHENTICATED', 'hook-refused');
    return permittedCalls(calls, async (call) => {
      if ((await decide('PERMISSION_DENIED', () => authorize(call))) !== true)
        throw refusal('PERMISSION_DENIED', 'hook-refused');
    });
  };
}

/** @param permit rejects if the call may not be made. Absent: every call may. */
export function permittedCalls(
  calls: NodeCalls,
  permit?: (call: ClientCall) => Promise<void>,
): PermittedCalls {
  return {
    async statusJson() {
      await permit?.({ name: 'status' });
      return calls.statusJson();
    },
    async members() {
      await permit?.({ name: 'members' });
      return calls.members();
    },
    async leader(partitionId) {
      await permit?.({ name: 'leader', partitionId });
      const nodeId = calls.leaderOf(partitionId);
      return { nodeId, endpoint: calls.members().find((each) => each.nodeId === nodeId)?.endpoint };
    },
    async propose(call) {
      const { partitionId, type, data } = call;
      await permit?.({ name: 'propose', partitionId, type, data });
      return await calls.propose(call);
    },
    async read(call) {
      await permit?.({ name: 'read', partitionId: call.partitionId, query: call.query });
      return await calls.read(call);
    },
    async changeMembership(call) {
      const { partitionId, changes } = call;
      await permit?.({ name: 'changeMembership', partitionId, changes });
      return await calls.changeMembership(call);
    },
  };
}

/**
 * Runs the application's hooks with a timeout and a concurrency limit. Their errors are logged, and
 * never sent to the caller.
 */
function hookRunner({ context: { clock, observer }, refusals }: GateNode) {
  let awaitedCount = 0;
  return async <Verdict>(code: RefusalCode, hook: () => Verdict): Promise<Awaited<Verdict>> => {
    if (awaitedCount >= hooksMax) {
      const message = `${hooksMax} calls wait for the application's hook; try again after a pause`;
      throw new KommanderError(message, { code: 'QUEUE_FULL', details: { callsMax: hooksMax } });
    }
    awaitedCount += 1;
    let reason: 'hook-failed' | 'hook-timeout' = 'hook-failed';
    const overdue = Promise.withResolvers<never>();
    const timer = clock.setTimer(hookMsMax, () => {
      reason = 'hook-timeout';
      overdue.reject(new Error(`no decision within ${hookMsMax} ms`));
    });
    try {
      return await Promise.race([hook(), overdue.promise]);
    } catch (error) {
      refusals.reportOnce(`${code} ${reason}`, (unreportedCount) => {
        const fields = { code, reason, message: messageOf(error), unreportedCount };
        observer({ level: 'warn', name: 'authenticate-failed', fields });
      });
      throw refusal(code, reason);
    } finally {
      awaitedCount -= 1;
      timer.cancel();
    }
  };
}

function credentialsOf({ headers, socket }: RequestHead, isSigned: boolean): CallCredentials {
  const named = Object.entries(headers).filter(([name]) => !name.startsWith(':'));
  return {
    headers: Object.fromEntries(named.map(([name, value]) => [name, String(value)])),
    address: socket.remoteAddress ?? '',
    certificate: tlsSocketOf(socket as HttpRequest['socket'])?.getPeerX509Certificate()?.raw,
    isSigned,
  };
}

/** No call of this port is public: it reaches every query, and changes the members. */
function proxiedError(sign: string): KommanderError {
  return new KommanderError(
    `the call has come through a proxy (${sign}), and this port authenticates nobody: give the nodes a secret, or the security mode insecure (--insecure) if the proxy authenticates its callers; nothing was done`,
    { code: 'PERMISSION_DENIED', details: { reason: 'proxied' } },
  );
}

function refusal(code: RefusalCode, reason: keyof typeof refusalTexts): KommanderError {
  const subject = code === 'NOT_AUTHENTICATED' ? 'the credentials of the call' : 'this call';
  const message = `${refusalTexts[reason]} ${subject}; nothing was done`;
  return new KommanderError(message, { code, details: { reason } });
}
