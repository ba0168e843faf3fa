// Puts views (`../views/`) between the application's code and one replica's state in memory, and
// keeps what the replica must know of its calls.

import { types } from 'node:util';
import type { AnyDefinition } from '../definition.ts';
import { isOfLibrary } from '../service/commands.ts';
import type { Transaction } from '../service/store.ts';
import type { Call } from '../views/call.ts';
import { withoutViews } from '../views/strip.ts';
import { begin, commit, endQuery, rollBack, viewOfState } from '../views/transactions.ts';

/** With a `stateCodec`, a state may have objects with private fields, which throw on a view. */
export function hasViews(definition: AnyDefinition): boolean {
  return definition.stateCodec === undefined && !isOfLibrary(definition);
}

export class Guard {
  /** The sum of the hashes of all writes that were committed. */
  changeSum = 0;
  /** At most this many objects of the state have no view kept. */
  #unviewedCount = Number.POSITIVE_INFINITY;

  /** The objects for which a scan would keep further views. */
  unviewedCountOf(objectCount: number): number {
    this.#unviewedCount = Math.max(0, Math.min(this.#unviewedCount, objectCount));
    return this.#unviewedCount;
  }

  /** Called when the state has got objects in another way than by a transaction. */
  forgetViews(): void {
    this.#unviewedCount = Number.POSITIVE_INFINITY;
  }

  /** @param key the only key that the command may use */
  beginCommand(name: string, state: object, key: string | undefined): Transaction {
    return new Command(this, begin('command', name, state, key));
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
    const call = begin('query', name, state, key);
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

  #endQuery(call: Call): Error | undefined {
    this.noteEnded(call);
    return endQuery(call);
  }

  noteEnded({ unviewedCount }: Call): void {
    this.#unviewedCount += unviewedCount;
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
    commit(this.#call);
    this.#guard.changeSum = (this.#guard.changeSum + this.#call.hash) | 0;
    this.#guard.noteEnded(this.#call);
    return withoutViews(result);
  }

  errorFor(thrown: unknown): unknown {
    return this.#call.violation ?? withoutViews(thrown);
  }

  rollBack(): void {
    rollBack(this.#call);
    this.#guard.noteEnded(this.#call);
  }
}
