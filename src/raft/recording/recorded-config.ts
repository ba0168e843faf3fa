// Records the random numbers and the store's answers that a core gets.

import type { Random } from '../../base/random.ts';
import type { LogStorage } from '../log.ts';
import type { RaftConfig } from '../state.ts';
import type { Entry, LogIndex, Snapshot } from '../types.ts';
import { type Recording, recordDrawn, recordEntries, recordSnapshot } from './input-recorder.ts';

/** The same options, but random numbers and the store's answers are recorded. */
export function recordedConfig(recording: Recording, config: RaftConfig): RaftConfig {
  const sources = new RecordedSources(recording, config);
  return { ...config, random: sources, storage: sources };
}

/** The options that `recordedConfig` was given. */
export function unrecordedConfig(config: RaftConfig): RaftConfig {
  if (!(config.storage instanceof RecordedSources)) return config;
  return { ...config, random: config.storage.random, storage: config.storage.storage };
}

/** A class, because closures would take ten times the memory in each of thousands of cores. */
class RecordedSources implements Random, LogStorage {
  readonly #recording: Recording;
  readonly random: Random;
  readonly storage: LogStorage;

  constructor(recording: Recording, { random, storage }: RaftConfig) {
    this.#recording = recording;
    this.random = random;
    this.storage = storage;
  }

  below(bound: number): number {
    return recordDrawn(this.#recording, this.random.below(bound));
  }

  unit(): number {
    return recordDrawn(this.#recording, this.random.unit());
  }

  entries(fromIndex: LogIndex, endIndex: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    const entries = this.storage.entries(fromIndex, endIndex, bytesMax);
    recordEntries(this.#recording, entries);
    return entries;
  }

  snapshot(): Snapshot | undefined {
    const snapshot = this.storage.snapshot();
    recordSnapshot(this.#recording, snapshot);
    return snapshot;
  }
}
