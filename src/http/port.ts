// Opens a node behind its HTTP API, and attaches the API to it. The API listens first, so that a
// node that restores its data or waits for its cluster passes liveness probes. At the end it
// refuses new requests and answers pending ones before the node hands leadership over.

import { must } from '../base/assert.ts';
import { isKommanderError } from '../base/errors.ts';
import { waitUnless } from '../base/wait-unless.ts';
import type { KommanderNode, OwnNode } from '../node/shared/api/node.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import type { Life } from '../node/shared/life.ts';
import { nodeOptionTable } from '../node/shared/options.ts';
import { isCutOff, lifeOf } from '../node/shared/own-node.ts';
import type { CertificateState } from '../ports/certificates.ts';
import type { Observer } from '../ports/observer.ts';
import { systemClock } from '../time/system-clock.ts';
import type { HttpApi } from './api.ts';
import type { Attached, ServerStart } from './group.ts';

/** Milliseconds for pending requests to finish when the port closes. */
const drainMsMax = 5_000;
/** Milliseconds to send the errors that the closed node has given to the remaining requests. */
const lastAnswersMsMax = 250;

export interface NodeBehindPort<Given> {
  readonly api: HttpApi<Given>;
  /** What `api` was opened with. It is kept up to date. */
  readonly start: ServerStart;
  readonly options: NodeOptions;
  readonly open: (options: NodeOptions) => Promise<KommanderNode>;
  /** What the groups of `api` need besides the node. */
  readonly dependenciesFor: (node: KommanderNode) => Given & Pick<Attached, 'keyCounts'>;
}

/**
 * @returns the node, which closes the API too, and its lifecycle, to which further hooks can be
 * attached
 * @throws what `open` throws; the API is closed then
 */
export async function openBehindPort<Given>(
  parts: NodeBehindPort<Given>,
): Promise<{ readonly node: KommanderNode; readonly lifecycle: Life }> {
  const { api, start, options } = parts;
  const { clock = systemClock, logger = () => {} } = options;
  const opening = parts.open({ ...options, logger: notingWaits(logger, start) });
  const node = await opening.catch(async (error: unknown) => {
    await api.close();
    throw error;
  });
  Object.assign(node, { http: { url: api.url, handler: api.handle, fetch: api.fetch } });
  const unreadyReasons = readinessOf(node);
  // The first call starts the check of readiness, so the first probe need not wait for it.
  void unreadyReasons();
  api.followCertificates((state) => tellCertificates(node, state));
  api.attach({
    node,
    backup: options.backup,
    unreadyReasons,
    namedMachines: options.machines ?? {},
    log: { read: must((node as OwnNode)._readLog, 'every node of the library reads its log') },
    sessionMs: options.sessionMs ?? must(nodeOptionTable.sessionMs.byDefault, 'it has a default'),
    ...parts.dependenciesFor(node),
  });
  const lifecycle = lifeOf(node);
  lifecycle.attach({
    async beforeClose() {
      await waitUnless(clock, api.drain(drainMsMax), () => isCutOff(node));
    },
    async afterClose() {
      await api.drain(lastAnswersMsMax);
      await api.close();
    },
  });
  return { node, lifecycle };
}

function tellCertificates(node: OwnNode, state: CertificateState): void {
  node._noteHttpCertificates?.(state).catch((error: unknown) => {
    // The node's thread has ended.
    if (!isKommanderError(error)) throw error;
  });
}

function readinessOf(node: OwnNode): Attached['unreadyReasons'] {
  const ask = must(node._unreadyReasons, 'every node of the library tells its readiness');
  return () =>
    ask().catch((error: unknown) => {
      if (!isKommanderError(error)) throw error;
      // The node's thread has ended.
      return [`the node is ${node.status({ limit: 0 }).state}`];
    });
}

/** Until `openNode` resolves, only the node's events tell what the node waits for. */
function notingWaits(observer: Observer, start: ServerStart): Observer {
  return (event) => {
    const { name, fields } = event;
    if (name === 'listening-for-former-cluster') start.isListening = true;
    if (name === 'join-waits' || name === 'node-refused') {
      start.isRefused = name !== 'join-waits';
      start.isListening = false;
    }
    if (name === 'join-waits') start.waitReason = String(fields.reason);
    if (name === 'node-refused' && fields.error instanceof Error)
      start.waitReason = fields.error.message;
    observer(event);
  };
}
