// Puts views (`../views/`) between the application's code and one replica's state in memory, and
// keeps what the replica must know of its calls.

import { types } from 'node:util';
import type { AnyDefinition } from '../definition.ts';
import { isOfLibrary } from '../service/commands.ts';
import { Refused } from '../service/context.ts';
import type { Transaction } from '../service/store.ts';
import type { Versions } from '../service/versions.ts';
import type { KeptViews } from '../state/heap-needs.ts';
import { type Call, call as running } from '../views/call.ts';
import { HeapRoom } from '../views/room.ts';
import { withoutViews } from '../views/strip.ts';
import { begin, commit, endQuery, rollBack, viewOfState } from '../views/transactions.ts';
import { forgetLockedViews } from '../views/views.ts';

/** With a `stateCodec`, a state may have objects with private fields, which throw on a view. */
export function hasViews({ newest }: Pick<Versions, 'newest'>, definition: AnyDefinition): boolean {
  return definition.stateCodec === undefined && !isOfLibrary(newest.definition);
}

export class Guard {
  readonly #room: HeapRoom;
  /** The sum of the hashes of all writes that were committed. */
  changeSum = 0;
  /** The views that are not kept yet would take at most this much heap. */
  #unviewedBytes = Number.POSITIVE_INFINITY;
  /** Whether an object may have been frozen after its view was kept. */
  #mayBeFrozen = false;
  /** The same, since the last command. */
  #mayBeNewlyFrozen = false;

  constructor(checkHeap: (imminentBytes: number) => void = () => {}) {
    this.#room = new HeapRoom(checkHeap);
  }

  /**
   * A query that lacks the room for its views fails, but a command must not. So room is reserved
   * only for a state whose commands get views.
   */
  keptViews(hasCommands: boolean): KeptViews {
    return {
      reserveFor: (allViewsBytes, otherBytes) => {
        this.#unviewedBytes = Math.max(0, Math.min(this.#unviewedBytes, allViewsBytes));
        this.#room.noteReserve(this.#unviewedBytes + otherBytes);
        return hasCommands ? this.#unviewedBytes : 0;
      },
    };
  }

  /** Called when the state has been replaced by one that no call has seen. */
  noteNewState(): void {
    this.#unviewedBytes = Number.POSITIVE_INFINITY;
    this.#mayBeFrozen = false;
    this.#mayBeNewlyFrozen = false;
  }

  /** Called when the state is changed without views, as by a migration. */
  noteUnguardedChange(): void {
    this.#unviewedBytes = Number.POSITIVE_INFINITY;
    this.#mayBeFrozen = true;
    this.#mayBeNewlyFrozen = true;
  }

  /** Called before the code of a command runs. Without a transaction, it gets no views. */
  noteCommandCode(): void {
    if (running.kind !== 'command') this.noteUnguardedChange();
  }

  /** @param key the only key that the command may use */
  beginCommand(
    name: string,
    state: object,
    key: string | undefined,
    mayReadAll: boolean,
    checksValues = false,
  ): Transaction {
    // All replicas of the thread lose their locked views by this. Only commands must agree, so the
    // queries of a machine that has only `apply` do not cause it.
    if (this.#mayBeNewlyFrozen) forgetLockedViews();
    this.#mayBeNewlyFrozen = false;
    const call = this.#begin('command', name, state, key);
    call.mayReadAll = mayReadAll;
    call.checksValues = checksValues;
    return new Command(this, call);
  }

  /**
   * Runs `read` on a view that refuses writes. What it returns or throws has no views.
   * @throws TypeError if it has tried a write or another key, whatever it did then
   */
  read<Answer>(
    name: string,
    state: object,
    key: string | undefined,
    read: (state: object) => Answer,
  ): Answer {
    const call = this.#begin('query', name, state, key);
    let answer: Answer;
    try {
      answer = read(viewOfState(call));
    } catch (thrown) {
      throw this.#endQuery(call) ?? withoutViews(thrown);
    }
    const violation = this.#endQuery(call);
    if (violation !== undefined) throw violation;
    // The function of `read()` may be asynchronous.
    return types.isPromise(answer) ? (answer.then(withoutViews) as Answer) : withoutViews(answer);
  }

  #begin(kind: 'command' | 'query', name: string, state: object, key: string | undefined): Call {
    const call = begin(kind, name, state, key);
    call.room = this.#room;
    call.trustsKeptViews = !this.#mayBeFrozen;
    return call;
  }

  #endQuery(call: Call): Error | undefined {
    this.noteEnded(call);
    return endQuery(call);
  }

  noteEnded({ unviewedBytes }: Call): void {
    this.#unviewedBytes += unviewedBytes;
  }
}

class Command implements Transaction {
  readonly state: object;
  readonly #guard: Guard;
  readonly #call: Call;

  constructor(guard: Guard, call: Call) {
    this.state = viewOfState(call);
    this.#guard = guard;
    this.#call = call;
  }

  commit(result: unknown): unknown {
    const plainResult = commit(this.#call, result);
    this.#guard.changeSum = (this.#guard.changeSum + this.#call.hash) | 0;
    this.#guard.noteEnded(this.#call);
    return plainResult;
  }

  errorFor(thrown: unknown): unknown {
    // Only a copy of a refusal's details leaves the call.
    return this.#call.violation ?? (thrown instanceof Refused ? thrown : withoutViews(thrown));
  }

  rollBack(): void {
    rollBack(this.#call);
    this.#guard.noteEnded(this.#call);
  }
}
