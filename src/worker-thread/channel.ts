// RPC between two threads. Calls, notices (one-way calls) and answers arrive in the order in which
// they were made, and those of one turn of the event loop are batched into one parcel. The channel
// knows nothing of nodes: `protocol.ts` says what is called.
//
// A thread can also make a blocking call (`callSync`). Its event loop cannot deliver the answer
// meanwhile. So the answer comes over a second port, which the caller reads directly, and the
// caller sleeps on a counter in shared memory until the other thread changes it.

import { MessageChannel, type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { badArgument } from '../node/shared/bad-argument.ts';
import { systemClock } from '../time/system-clock.ts';
import { Packer, type Parcel, Unpacker } from './parcel.ts';

/** What one thread needs for its side of a channel. */
export interface ChannelEnd {
  readonly port: MessagePort;
  /** For the answers to a thread that is blocked in `callSync`. */
  readonly syncPort: MessagePort;
  /** Shared counters of what was sent to this end, and to the other. */
  readonly own: Int32Array;
  readonly other: Int32Array;
}

/**
 * The positions of the counters in `own` and `other`. `lastAnswer` changes with each answer to a
 * blocking call, and is negative once the answering thread has ended. `unreadKib` is the size of
 * the calls and notices that this end has not taken yet.
 */
const counters = { lastAnswer: 0, unreadKib: 1 } as const;

interface CountedParcel extends Parcel {
  /** What this parcel adds to `unreadKib`. */
  readonly callKib: number;
}

type Handler = (...given: never) => unknown;
/** The number by which the other thread calls a function of this one. */
export type CallbackId<Callback> = number & { readonly callback?: Callback };
type HandlerResult<Callback extends Handler> = Callback extends (...given: never) => infer Result
  ? Awaited<Result>
  : never;

/** A parcel of this size leaves at once, so that both threads work at the same time. */
const parcelBytes = 65_536;
/**
 * After this many bytes, the receiver lets timers and sockets have a turn. By itself, Node.js would
 * deliver 1,000 parcels before it yields.
 */
const turnBytesMax = 2_097_152;

export function sharedCounters(count: number): Int32Array {
  return new Int32Array(new SharedArrayBuffer(4 * count));
}

export function channelEnds(): [ChannelEnd, ChannelEnd] {
  const [calls, answers] = [new MessageChannel(), new MessageChannel()];
  const [first, second] = [sharedCounters(2), sharedCounters(2)];
  return [
    { port: calls.port1, syncPort: answers.port1, own: first, other: second },
    { port: calls.port2, syncPort: answers.port2, own: second, other: first },
  ];
}

/**
 * A message has an id, a head and a body. The id is 0 for a notice and negative for a blocking
 * call. The head names a handler, and the body has its arguments; in an answer, the head is `true`
 * if the body is a result, and `false` if it is an error.
 */
export class Channel<LocalHandlers, Remote extends Record<keyof Remote, Handler>> {
  readonly #end: ChannelEnd;
  readonly #schedule: (flush: () => void) => void;
  readonly #packer = new Packer();
  readonly #syncPacker = new Packer();
  readonly #handlers = new Map<unknown, Handler>();
  readonly #callers = new Map<number, Omit<PromiseWithResolvers<never>, 'promise'>>();
  #lastId = 0;
  #isScheduled = false;
  /** The bytes of the calls and notices in `#packer`. */
  #callBytes = 0;
  #turnBytes = 0;
  #closedBy: Error | undefined;

  /** @param schedule calls its argument when the turn is over */
  constructor(end: ChannelEnd, schedule: (flush: () => void) => void) {
    this.#end = end;
    this.#schedule = schedule;
    end.port.on('message', this.#receive);
  }

  /**
   * Bytes of calls and notices that the other thread has not taken yet. Answers do not count,
   * because that thread has asked for them.
   */
  get unreadBytes(): number {
    return 1_024 * Atomics.load(this.#end.other, counters.unreadKib);
  }

  serve<Name extends keyof LocalHandlers>(handlers: Pick<LocalHandlers, Name>): void {
    for (const [name, handler] of Object.entries(handlers))
      this.#handlers.set(name, handler as Handler);
  }

  /**
   * Lets the other thread call `callback`. After `unregister`, such calls do nothing and get
   * `undefined`.
   */
  register<Callback extends Handler>(callback: Callback): CallbackId<Callback> {
    this.#handlers.set(++this.#lastId, callback);
    return this.#lastId;
  }

  unregister(callbackId: number): void {
    this.#handlers.delete(callbackId);
  }

  /** A call without an answer. What the handler throws is an uncaught exception of its thread. */
  tell<Name extends keyof Remote>(name: Name, ...given: Parameters<Remote[Name]>): void;
  tell<Callback extends Handler>(
    callbackId: CallbackId<Callback>,
    ...given: Parameters<Callback>
  ): void;
  tell(head: unknown, ...given: unknown[]): void {
    this.#send(0, head, given);
  }

  /**
   * @throws what the handler throws; the reason of `close`; INVALID_ARGUMENT the arguments cannot
   *   be copied
   */
  call<Name extends keyof Remote>(
    name: Name,
    ...given: Parameters<Remote[Name]>
  ): Promise<HandlerResult<Remote[Name]>>;
  call<Callback extends Handler>(
    callbackId: CallbackId<Callback>,
    ...given: Parameters<Callback>
  ): Promise<HandlerResult<Callback> | undefined>;
  call(head: unknown, ...given: unknown[]): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.#closedBy !== undefined) throw this.#closedBy;
      const id = ++this.#lastId;
      this.#send(id, head, given);
      this.#callers.set(id, { resolve, reject });
    });
  }

  /**
   * Blocks this thread until the answer is there.
   * @returns undefined after `timeoutMs`, or if the other thread has ended
   */
  callSync<Name extends keyof Remote>(
    timeoutMs: number,
    name: Name,
    ...given: Parameters<Remote[Name]>
  ): { readonly answer: HandlerResult<Remote[Name]> } | undefined {
    const { syncPort, own } = this.#end;
    const id = -++this.#lastId;
    this.#send(id, name, given);
    this.#flush();
    for (;;) {
      const answerCounter = Atomics.load(own, counters.lastAnswer);
      const received = receiveMessageOnPort(syncPort);
      if (received === undefined) {
        if (
          answerCounter < 0 ||
          Atomics.wait(own, counters.lastAnswer, answerCounter, timeoutMs) === 'timed-out'
        )
          return undefined;
        continue;
      }
      const message = new Unpacker(received.message as Parcel);
      // An answer with another id is late, and its caller has given up.
      if (message.next() !== id) continue;
      if (message.next() === false) throw message.next();
      return { answer: message.next() as HandlerResult<Remote[Name]> };
    }
  }

  /**
   * Rejects the present and later calls of this thread, and wakes the other one if it waits for an
   * answer.
   */
  close(reason: Error): void {
    this.#closedBy ??= reason;
    for (const { reject } of this.#callers.values()) reject(reason);
    this.#callers.clear();
    this.#handlers.clear();
    this.#wake(-1);
    this.#end.port.close();
    this.#end.syncPort.close();
  }

  #send(id: number, head: unknown, body: unknown): void {
    const { byteLength } = this.#packer;
    try {
      this.#packer.add(id, head, body);
      if (typeof head !== 'boolean') this.#callBytes += this.#packer.byteLength - byteLength;
    } catch (error) {
      throw badArgument('value', `it cannot be copied to another thread (${String(error)})`);
    }
    if (this.#packer.byteLength >= parcelBytes) this.#flush();
    else if (!this.#isScheduled) {
      this.#isScheduled = true;
      this.#schedule(this.#flush);
    }
  }

  readonly #flush = (): void => {
    this.#isScheduled = false;
    if (this.#packer.byteLength === 0) return;
    const parcel: CountedParcel = {
      ...this.#packer.take(),
      callKib: Math.ceil(this.#callBytes / 1_024),
    };
    this.#callBytes = 0;
    Atomics.add(this.#end.other, counters.unreadKib, parcel.callKib);
    post(this.#end.port, parcel);
  };

  readonly #receive = (parcel: CountedParcel): void => {
    const { port, own } = this.#end;
    Atomics.sub(own, counters.unreadKib, parcel.callKib);
    for (const messages = new Unpacker(parcel); !messages.isDone;)
      this.#handle(messages.next() as number, messages.next(), messages.next() as never);
    this.#turnBytes += parcel.byteLength;
    if (this.#turnBytes < turnBytesMax) return;
    this.#turnBytes = 0;
    port.off('message', this.#receive);
    systemClock.defer(() => port.on('message', this.#receive));
  };

  #handle(id: number, head: unknown, body: never): void {
    if (typeof head === 'boolean') {
      const caller = this.#callers.get(id);
      this.#callers.delete(id);
      if (head) caller?.resolve(body);
      else caller?.reject(body);
      return;
    }
    try {
      const result = this.#handlers.get(head)?.(...body);
      if (id === 0) return;
      if (!(result instanceof Promise)) this.#answer(id, true, result);
      else
        result.then(
          (value) => this.#answer(id, true, value),
          (error: unknown) => this.#answer(id, false, error),
        );
    } catch (error) {
      if (id === 0) throw error;
      this.#answer(id, false, error);
    }
  }

  #answer(id: number, isResult: boolean, body: unknown): void {
    try {
      if (id > 0) this.#send(id, isResult, body);
      else {
        this.#syncPacker.add(id, isResult, body);
        post(this.#end.syncPort, this.#syncPacker.take());
        this.#wake(-id & 0x7fff_ffff);
      }
    } catch (error) {
      this.#answer(id, false, new Error(String(error)));
    }
  }

  #wake(answerCounter: number): void {
    Atomics.store(this.#end.other, counters.lastAnswer, answerCounter);
    Atomics.notify(this.#end.other, counters.lastAnswer);
  }
}

function post(port: MessagePort, parcel: Parcel): void {
  port.postMessage(parcel, [parcel.buffer, ...parcel.blocks]);
}
