// Discovery on a local network without configuration: every node periodically announces its id and
// endpoint to a multicast group, and listens for the others. `announcement.ts` defines the format,
// and `announced-nodes.ts` which announcements count. Without secrets, any machine on the network
// can announce anything.

import { parseEndpoint } from '../base/endpoint.ts';
import { adapterReused, invalidOption } from '../base/errors.ts';
import type { Timer } from '../ports/clock.ts';
import type { Discovery, DiscoveryContext } from '../ports/discovery.ts';
import {
  type AnnouncedNodes,
  expire,
  type Heard,
  hear,
  type NowMs,
  newAnnouncedNodes,
  presentNodes,
  replayWindowMs,
} from './multicast/announced-nodes.ts';
import {
  type Announcement,
  decodeAnnouncement,
  encodeAnnouncement,
  type RefusedBytes,
} from './multicast/announcement.ts';
import {
  checkedMulticastOptions,
  type MulticastOptions,
  type MulticastSettings,
} from './multicast/options.ts';
import {
  interfacesFor,
  type MulticastInterface,
  type MulticastSockets,
  openMulticastSockets,
} from './multicast/sockets.ts';
import { checkOwnEndpoint } from './own-endpoint.ts';

export { checkedMulticastOptions, type MulticastOptions };

/** Why a datagram was rejected. */
export type MulticastRefusal = RefusedBytes | Exclude<Heard['outcome'], 'changed' | 'same'>;

/** Counts that help to find out why nodes do not see each other. */
export interface MulticastStats {
  /** Received datagrams. */
  readonly receivedCount: number;
  /** Rejected datagrams, by reason. */
  readonly refusedCounts: Readonly<Record<MulticastRefusal, number>>;
  /** Failures to send a datagram, and other socket errors. */
  readonly socketFailureCount: number;
}

/** What `multicastDiscovery` returns: a discovery that also counts its datagrams. */
export interface MulticastDiscovery extends Discovery {
  stats(): MulticastStats;
}

/** The state of an open discovery. */
interface Session {
  readonly settings: MulticastSettings;
  readonly counters: Counters;
  readonly context: DiscoveryContext;
  readonly report: () => void;
  readonly table: AnnouncedNodes;
  sockets: MulticastSockets | undefined;
  timer: Timer | undefined;
  /** The timestamp of our last announcement; it increases with each one. */
  stamp: number;
  /** A call of `report` is scheduled already. */
  isReportDue: boolean;
  /**
   * Some interfaces are unused because there are too many, and the warning about it has been given.
   */
  hasSkippedInterfaces: boolean;
  /** The interfaces could not be listed the last time, and that has been reported. */
  isListFailing: boolean;
  isClosed: boolean;
}

interface Counters {
  receivedCount: number;
  readonly refusedCounts: Record<MulticastRefusal, number>;
  socketFailureCount: number;
}

/** Refusals that show a problem: the first one of each kind is reported. */
const notableRefusals: ReadonlySet<MulticastRefusal> = new Set<MulticastRefusal>([
  'version',
  'malformed',
  'signature',
  'clock',
  'tableFull',
]);

/**
 * Announces this node to a multicast group and reports the other nodes.
 *
 * @throws INVALID_OPTION an option is not valid; from `open` also when other nodes cannot use this
 *   node's endpoint (0.0.0.0), or an interface does not exist
 * @throws DISCOVERY_FAILED from `open`: the port cannot be bound, or the group cannot be joined
 */
export function multicastDiscovery(options: MulticastOptions = {}): MulticastDiscovery {
  const settings = checkedMulticastOptions(options);
  const counters: Counters = {
    receivedCount: 0,
    refusedCounts: {
      foreign: 0,
      version: 0,
      malformed: 0,
      otherCluster: 0,
      signature: 0,
      clock: 0,
      repeated: 0,
      tableFull: 0,
      taken: 0,
    },
    socketFailureCount: 0,
  };
  let session: Session | undefined;
  let closing: Promise<void> | undefined;
  return {
    async open(changed, context) {
      if (session !== undefined || closing !== undefined) throw adapterReused('discovery');
      checkOwnEndpoint(context);
      const isSigned = settings.secrets.length > 0;
      const table = newAnnouncedNodes({ expiryMs: settings.expiryMs, isSigned });
      const report = (): void => changed(presentNodes(table));
      session = {
        settings,
        counters,
        context,
        report,
        table,
        sockets: undefined,
        timer: undefined,
        stamp: 0,
        isReportDue: false,
        hasSkippedInterfaces: false,
        isListFailing: false,
        isClosed: false,
      };
      await start(session);
    },
    close() {
      closing ??= session === undefined ? Promise.resolve() : end(session);
      return closing;
    },
    stats: () => ({ ...counters, refusedCounts: { ...counters.refusedCounts } }),
  };
}

async function start(session: Session): Promise<void> {
  const { settings } = session;
  const sockets = await openMulticastSockets({
    ...settings,
    interfaces: presentInterfaces(session, refuseMissing),
    isExplicit: settings.interfaces !== undefined,
    onDatagram: (bytes, from) => receive(session, bytes, from),
    onError: (where, error) => reportFailure(session, where, error),
  });
  if (session.isClosed) {
    await sockets.close();
    return;
  }
  session.sockets = sockets;
  announce(session, 'here');
  session.report();
  tick(session);
}

async function end(session: Session): Promise<void> {
  session.isClosed = true;
  session.timer?.cancel();
  if (session.sockets === undefined) return;
  announce(session, 'goodbye');
  await session.sockets.close();
}

/** Announces this node periodically, and checks which nodes have expired. */
function tick(session: Session): void {
  const { clock } = session.context;
  session.timer = clock.setTimer(session.settings.intervalMs, () => {
    refreshInterfaces(session);
    announce(session, 'here');
    // After a pause of this process, first handle the announcements that arrived meanwhile.
    clock.defer(() => {
      if (session.isClosed) return;
      if (expire(session.table, now(session))) reportSoon(session);
      tick(session);
    });
  });
}

/** Interfaces come and go. While the system cannot list them, the present ones stay in use. */
function refreshInterfaces(session: Session): void {
  try {
    session.sockets?.refresh(presentInterfaces(session, () => {}));
    session.isListFailing = false;
  } catch (error) {
    if (!session.isListFailing) reportFailure(session, 'interfaces', error);
    session.isListFailing = true;
  }
}

function reportFailure({ counters, context }: Session, where: string, error: unknown): void {
  counters.socketFailureCount += 1;
  context.observer({ level: 'warn', name: 'discovery-socket-failed', fields: { where, error } });
}

/** The interfaces to use now. Reports once when there are more than can be used. */
function presentInterfaces(
  session: Session,
  missing: Parameters<typeof interfacesFor>[1],
): readonly MulticastInterface[] {
  const { self, observer } = session.context;
  const { family, interfaces: named } = session.settings;
  const ownHost = parseEndpoint(self.endpoint, { option: 'advertise' }).host;
  const { interfaces, skipped } = interfacesFor({ family, named, ownHost }, missing);
  if (skipped.length > 0 && !session.hasSkippedInterfaces) {
    observer({
      level: 'warn',
      name: 'discovery-interfaces-left-out',
      fields: {
        count: skipped.length,
        first: skipped.slice(0, 8),
        advice: `only ${interfaces.length} interfaces are used: name those that reach other nodes`,
      },
    });
  }
  session.hasSkippedInterfaces = skipped.length > 0;
  return interfaces;
}

/** Only when the discovery opens is a missing interface an error: later it may come back. */
function refuseMissing(name: string, present: string): never {
  throw invalidOption(
    'interfaces',
    `names "${name}", but no such interface is up; available: ${present}`,
  );
}

function announce(session: Session, kind: Announcement['kind']): void {
  const { nodeId, startId, endpoint } = session.context.self;
  const at = now(session);
  // Our clock was far ahead and has been corrected. Other nodes reject signed stamps that far in
  // the future, so fall back to the wall clock although the stamp then decreases.
  const isStampTooFarAhead = session.table.isSigned && session.stamp - at.wallMs > replayWindowMs;
  session.stamp = isStampTooFarAhead ? at.wallMs : Math.max(at.wallMs, session.stamp + 1);
  const announcement = { kind, nodeId, startId, endpoint, stamp: session.stamp };
  // Our own announcement counts when it is sent; its copy from the network is a duplicate.
  hear(session.table, announcement, at);
  session.sockets?.send(encodeAnnouncement(session.settings, announcement));
}

function receive(session: Session, bytes: Uint8Array, from: string): void {
  const { settings, counters } = session;
  if (session.isClosed) return;
  counters.receivedCount += 1;
  const announcement = decodeAnnouncement(settings, bytes);
  if (typeof announcement === 'string') {
    refuse(session, announcement, from);
    return;
  }
  // Only this process uses its start id, so this is a copy of its own announcement.
  if (announcement.startId === session.context.self.startId) {
    counters.refusedCounts.repeated += 1;
    return;
  }
  const heard = hear(session.table, announcement, now(session));
  if (heard.outcome === 'changed') reportSoon(session);
  else if (heard.outcome !== 'same') refuse(session, heard.outcome, from);
  if (heard.outcome === 'taken' && heard.conflict !== undefined) {
    const fields = { ...heard.conflict };
    session.context.observer({ level: 'error', name: 'node-id-claimed-twice', fields });
  }
}

function refuse({ context, counters }: Session, reason: MulticastRefusal, from: string): void {
  const { refusedCounts } = counters;
  refusedCounts[reason] += 1;
  if (refusedCounts[reason] > 1 || !notableRefusals.has(reason)) return;
  const fields = { reason, from };
  context.observer({ level: 'warn', name: 'announcement-refused', fields });
}

/** Combines the changes of many announcements into one report. */
function reportSoon(session: Session): void {
  if (session.isReportDue) return;
  session.isReportDue = true;
  session.context.clock.defer(() => {
    session.isReportDue = false;
    if (!session.isClosed) session.report();
  });
}

function now({ context }: Session): NowMs {
  return { monotonicMs: context.clock.monotonicMs(), wallMs: context.clock.wallMs() };
}
