// Does for the machines of a test what a node does for those with `openReplicaStore`: gives each a
// directory, opens and closes its store, and deletes the directory.

import assert from 'node:assert/strict';
import { mkdtemp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { discardPath } from '../../../ports/file-system.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';

export class StoreDirectories {
  readonly #paths = new Set<string>();
  readonly #opened = new Map<StateMachine, string>();

  /** Does nothing for a machine that is open, or lacks the method. */
  async open<Machine extends StateMachine>(
    machine: Machine,
    formerPath?: string,
  ): Promise<Machine> {
    if (machine.openReplicaStore === undefined || this.#opened.has(machine)) return machine;
    assert.ok(
      machine.closeReplicaStore !== undefined && machine.appliedIndex !== undefined,
      'a machine with openReplicaStore() has closeReplicaStore() and appliedIndex()',
    );
    const path = formerPath ?? (await mkdtemp(join(tmpdir(), 'kommander-contract-')));
    this.#paths.add(path);
    await machine.openReplicaStore(path);
    this.#opened.set(machine, path);
    return machine;
  }

  /** @returns the directory of the store */
  async close(machine: StateMachine): Promise<string | undefined> {
    const path = this.#opened.get(machine);
    if (this.#opened.delete(machine)) await machine.closeReplicaStore?.();
    return path;
  }

  async dispose(): Promise<void> {
    const closing = [...this.#opened.keys()].map((machine) => this.close(machine));
    await Promise.allSettled(closing);
    for (const path of this.#paths) discardPath(path);
    await Promise.all(closing);
  }
}
