// The sockets of multicast discovery: one receives on all interfaces, and one per interface sends.
// Every interface is joined explicitly, because without a default route, as in a network namespace,
// the system does not find one.

import { createSocket, type Socket } from 'node:dgram';
import { networkInterfaces } from 'node:os';
import { KommanderError } from '../../base/errors.ts';
import { errorCodeOf } from '../../base/thrown.ts';

/** A network interface that is used. */
export interface MulticastInterface {
  /** Its name in the system. */
  readonly name: string;
  /** Its name for a socket: its IPv4 address, or `::%name`. */
  readonly address: string;
}

export interface MulticastSockets {
  /** Sends to the group on every interface. */
  send(bytes: Uint8Array): void;
  /**
   * Joins the group on new interfaces, and leaves missing ones. Does nothing while an earlier call
   * is running.
   */
  refresh(interfaces: readonly MulticastInterface[]): void;
  /** Resolves when all datagrams are sent and the port is free. */
  close(): Promise<void>;
}

export interface MulticastSocketOptions {
  readonly group: string;
  readonly port: number;
  readonly family: 4 | 6;
  /** The interfaces at the time of opening. */
  readonly interfaces: readonly MulticastInterface[];
  /** The user named the interfaces: each of them must work. */
  readonly isExplicit: boolean;
  /** Handles a datagram. The receiver owns its bytes. */
  readonly onDatagram: (bytes: Uint8Array, from: string) => void;
  /** A socket failed, either of an interface or the receiving one. The others continue. */
  readonly onError: (where: string, error: Error) => void;
}

/** The highest number of interfaces used. */
const interfacesMax = 64;
/**
 * Interfaces of containers and virtual machines: there can be many, and few of them reach another
 * node.
 */
const virtualInterface =
  /^(?:veth|cali|cni|cilium|lxc|flannel|weave|docker|podman|br-|virbr|vnet|tap|vmnet|vboxnet)/;
/**
 * Linux lets a socket join on 20 interfaces only (`igmp_max_memberships`), but a socket bound to
 * the port receives everything that any socket of the host has joined. So on Linux each sending
 * socket joins for its own interface. On other systems a socket receives only what it has joined
 * itself, so the listener joins.
 */
const areMembershipsShared = process.platform === 'linux';
/** The highest number of datagrams per interface that wait to be sent; further ones are dropped. */
const unsentMax = 16;

export interface InterfaceChoice {
  readonly family: 4 | 6;
  /** By name or by one of their addresses; undefined: all suitable ones. */
  readonly named: readonly string[] | undefined;
  /** The host of this node's endpoint: the interface with this address comes first. */
  readonly ownHost: string;
}

/**
 * Chooses among the interfaces that are up. When there are too many, those of containers are
 * omitted first.
 *
 * @param missing called for each named interface that does not exist
 */
export function interfacesFor(
  { family, named, ownHost }: InterfaceChoice,
  missing: (name: string, present: string) => void,
): { readonly interfaces: readonly MulticastInterface[]; readonly skipped: readonly string[] } {
  const present = Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    addresses
      .filter((each) => each.family === `IPv${family}`)
      .map((each) => ({
        name,
        text: each.address,
        isInternal: each.internal,
        address: family === 4 ? each.address : `::%${name}`,
      })),
  );
  const chosen = named?.flatMap((wanted) => {
    const found = present.find(({ name, text }) => name === wanted || text === wanted);
    if (found !== undefined) return [found];
    missing(wanted, present.map(({ name, text }) => `${name} (${text})`).join(', ') || 'none');
    return [];
  });
  const ownName = present.find(({ text }) => text === ownHost)?.name;
  const rankOf = (name: string): number => {
    if (name === ownName) return 0;
    return virtualInterface.test(name) ? 2 : 1;
  };
  // The loopback interface does not support IPv6 groups.
  const usable = present
    .filter(({ isInternal }) => family === 4 || !isInternal)
    .sort((a, b) => rankOf(a.name) - rankOf(b.name));
  const byName = new Map<string, MulticastInterface>();
  for (const { name, address } of chosen ?? usable) {
    if (!byName.has(name)) byName.set(name, { name, address });
  }
  return {
    interfaces: [...byName.values()].slice(0, interfacesMax),
    skipped: [...byName.keys()].slice(interfacesMax),
  };
}

/**
 * Joins the group and prepares to send.
 *
 * @throws DISCOVERY_FAILED the port cannot be bound, a named interface cannot join, or none can
 */
export async function openMulticastSockets(
  options: MulticastSocketOptions,
): Promise<MulticastSockets> {
  const { group, port, family, onError } = options;
  const listener = await boundSocket(family, { port, isShared: true });
  listener.on('error', (error) => onError('listener', error));
  const state: SocketsState = {
    options,
    listener,
    senders: new Map(),
    unjoinedInterfaces: new Set(),
  };
  let refreshing: Promise<void> | undefined;
  let isClosed = false;
  const close = async (): Promise<void> => {
    isClosed = true;
    await refreshing;
    const speakers = [...state.senders.values()];
    await Promise.all(speakers.map(drained));
    await Promise.all([listener, ...speakers.map(({ socket }) => socket)].map(closed));
  };
  const problems = await joinAll(state, options.interfaces);
  const [problem] = problems.values();
  if (state.senders.size === 0 || (options.isExplicit && problem !== undefined)) {
    await close();
    const names = options.interfaces.map(({ name, address }) => `${name} (${address})`).join(', ');
    throw discoveryFailed(
      `the group ${group} cannot be joined on ${names || 'any interface'}`,
      problem,
    );
  }
  for (const [where, each] of problems) onError(where, each);
  listener.on('message', (bytes, { address }) => options.onDatagram(bytes, address));
  return {
    send(bytes) {
      for (const speaker of state.senders.values()) sendFrom(speaker, bytes, options);
    },
    refresh(interfaces) {
      if (refreshing !== undefined || isClosed) return;
      refreshing = refresh(state, interfaces).finally(() => {
        refreshing = undefined;
      });
    },
    close,
  };
}

interface SocketsState {
  readonly options: MulticastSocketOptions;
  readonly listener: Socket;
  /** The sending sockets, keyed by the name and address of their interface. */
  readonly senders: Map<string, Speaker>;
  /** The interfaces on which the last attempt to join failed. */
  unjoinedInterfaces: ReadonlySet<string>;
}

/** The sending socket of one interface. */
interface Speaker {
  readonly name: string;
  /** The address used to join. */
  readonly address: string;
  readonly socket: Socket;
  /** The group's address. For IPv6 it includes the interface: `group%name`. */
  readonly destination: string;
  unsentCount: number;
  /** The last datagram could not be sent: the next `refresh` joins again. */
  isFailing: boolean;
  /** The failure was reported. It is not reported again before a datagram can be sent. */
  isReported: boolean;
  onDrained: (() => void) | undefined;
}

async function refresh(
  state: SocketsState,
  interfaces: readonly MulticastInterface[],
): Promise<void> {
  const before = state.unjoinedInterfaces;
  const present = new Set(interfaces.map(keyOf));
  const failing = new Set<string>();
  for (const [key, speaker] of state.senders) {
    // An interface that has come back under the same name and address needs a new socket.
    if (speaker.isFailing) failing.add(key);
    else if (present.has(key)) continue;
    state.senders.delete(key);
    leave(state, speaker);
    await closed(speaker.socket);
  }
  for (const [key, problem] of await joinAll(state, interfaces)) {
    if (!before.has(key) && !failing.has(key)) state.options.onError(key, problem);
  }
  // The failure of a replaced socket was reported already, so its successor does not report it
  // again.
  for (const key of failing) {
    const speaker = state.senders.get(key);
    if (speaker !== undefined) speaker.isReported = true;
  }
}

/** Joins on the interfaces that are not joined yet. @returns those that failed, with the error */
async function joinAll(
  state: SocketsState,
  interfaces: readonly MulticastInterface[],
): Promise<ReadonlyMap<string, Error>> {
  const problems = new Map<string, Error>();
  for (const each of interfaces) {
    if (state.senders.has(keyOf(each))) continue;
    try {
      state.senders.set(keyOf(each), await join(state, each));
    } catch (error) {
      if (!(error instanceof Error)) throw error;
      problems.set(keyOf(each), error);
    }
  }
  state.unjoinedInterfaces = new Set(problems.keys());
  return problems;
}

function keyOf({ name, address }: MulticastInterface): string {
  return `${name} ${address}`;
}

async function join(
  { options, listener }: SocketsState,
  { name, address }: MulticastInterface,
): Promise<Speaker> {
  const { group, family, onError } = options;
  const socket = await boundSocket(family, { port: 0, isShared: false });
  socket.on('error', (error) => onError(name, error));
  try {
    (areMembershipsShared ? socket : listener).addMembership(group, address);
    socket.setMulticastInterface(address);
    // Other processes of this host receive the datagrams too, and routers do not forward them.
    socket.setMulticastLoopback(true);
    socket.setMulticastTTL(1);
  } catch (error) {
    await closed(socket);
    throw error;
  }
  const destination = family === 4 ? group : `${group}%${name}`;
  return {
    name,
    address,
    socket,
    destination,
    unsentCount: 0,
    isFailing: false,
    isReported: false,
    onDrained: undefined,
  };
}

/**
 * Ends a membership of the receiving socket. A sending socket's membership ends with the socket. If
 * the interface no longer exists, neither does the membership.
 */
function leave({ options, listener }: SocketsState, { address }: Speaker): void {
  if (areMembershipsShared) return;
  try {
    listener.dropMembership(options.group, address);
  } catch (error) {
    if (errorCodeOf(error) === undefined) throw error;
  }
}

function sendFrom(
  speaker: Speaker,
  bytes: Uint8Array,
  { port, onError }: MulticastSocketOptions,
): void {
  if (speaker.unsentCount >= unsentMax) return;
  speaker.unsentCount += 1;
  speaker.socket.send(bytes, port, speaker.destination, (error) => {
    speaker.unsentCount -= 1;
    if (error !== null && !speaker.isReported) onError(speaker.name, error);
    speaker.isFailing = error !== null;
    speaker.isReported = speaker.isFailing;
    if (speaker.unsentCount === 0) speaker.onDrained?.();
  });
}

function drained(speaker: Speaker): Promise<void> {
  if (speaker.unsentCount === 0) return Promise.resolve();
  return new Promise((resolve) => {
    speaker.onDrained = resolve;
  });
}

/** @param isShared other processes of this host may bind the port too */
function boundSocket(
  family: 4 | 6,
  { port, isShared }: { readonly port: number; readonly isShared: boolean },
): Promise<Socket> {
  const isIpv6 = family === 6;
  const socket = createSocket({
    type: isIpv6 ? 'udp6' : 'udp4',
    reuseAddr: isShared,
    ipv6Only: isIpv6,
  });
  return new Promise((resolve, reject) => {
    const refused = (error: Error): void => {
      socket.close();
      reject(discoveryFailed(`UDP port ${port} cannot be bound`, error));
    };
    socket.once('error', refused);
    socket.bind({ port, address: isIpv6 ? '::' : '0.0.0.0' }, () => {
      socket.off('error', refused);
      resolve(socket);
    });
  });
}

function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => {
    socket.close(resolve);
  });
}

function discoveryFailed(what: string, cause: unknown): KommanderError {
  const reason = cause instanceof Error ? `: ${cause.message}` : '';
  return new KommanderError(
    `multicast: ${what}${reason}; name suitable interfaces, or use another group or port`,
    { code: 'DISCOVERY_FAILED', cause },
  );
}
