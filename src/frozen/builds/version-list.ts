// Tells a node which code a version number of a service stands for, and how to migrate a state from
// one version to another. Log entries and states name a version only by its number. The cluster's
// history says which build (bundled code with migrations) has each number, and which migrations
// have run. A `Numbering` is the immutable view of one such history; a new history makes a new one.
// It covers three kinds of version, in ascending order:
//
// 1. Base versions, which the cluster may have run before it had a history: the first build that
//    `kommander freeze` made, with any hand-written versions before it, or else the numbered
//    bundles of `versions.json`.
// 2. The versions that the history records.
// 3. The candidate: the build that this node was deployed with, unless it is the last version
//    already. It provisionally gets the next number. For a `request` of `kommander migrate`, the
//    last version's build is the candidate once more, with the files of a later build.
//
// The `image` is the folder of builds that the node was deployed with, and `image.deployedBuild`
// its current build. The `library` finds builds there or on the node's disk. A version's
// `history` is what defines it: its entry in the history, and all migrations applied up to it.

import { must } from '../../base/assert.ts';
import { messageOf } from '../../base/thrown.ts';
import type {
  BuildHistory,
  BuildProposal,
  MigrationRequest,
  NumberedBuild,
  OfferedMigration,
} from '../../ports/builds.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { type Version, versionFrom, versionsOf } from '../../services/service/versions.ts';
import { define } from '../chain.ts';
import { exactHash } from '../hashes.ts';
import { counterpartsOf, dueOf } from './counterparts.ts';
import {
  type DueMigration,
  definitionOf,
  keysOf,
  keysOfOtherTables,
  type Linker,
  stepOf,
  type VersionHistory,
} from './definitions.ts';
import { checkFit, checkLosses, missingIndexesOf, type Tables, withDifferingFiles } from './fit.ts';
import type { Image, Library } from './library.ts';
import {
  cancelledFor,
  deployingAdvice,
  earlyFilesOf,
  idOf,
  knownOf,
  plainVersion,
  proposalOf,
  refusalOf,
} from './next-version.ts';
import type { LoadedBuild } from './script.ts';

/** What stays the same from one history to the next. */
export interface Setting {
  readonly image: Image;
  readonly library: Library;
  readonly linker: Linker;
  /** The node's variable KOMMANDER_UNUSED. */
  readonly unused: string | undefined;
  /** Adds to the definition of the node's own build the parts that come from the live source. */
  readonly withSource: (frozen: AnyDefinition) => AnyDefinition;
  /** A cache of versions, keyed by everything that defines one: number, build, keys, migrations. */
  readonly versionCache: Map<string, Version>;
}

/** The versions that a cluster may be in without having recorded them. */
interface BaseVersions {
  readonly oldest: Pick<Version, 'number' | 'isPlain'>;
  /** The number and the build id of the newest base version. */
  readonly number: number;
  readonly build: string;
  /** Absent for the numbered versions of `versions.json`. */
  readonly history?: VersionHistory;
  readonly migrationNames: readonly string[];
  versions(): readonly Version[];
}

/** This node's build, while it has no number. */
interface Candidate {
  readonly history: VersionHistory;
  /** What the cluster must commit to give it its number. Absent if this node cannot propose it. */
  readonly proposal?: BuildProposal | undefined;
  /** Why it cannot become a version; completes a sentence that begins with "the build". */
  readonly refusal?: string;
  readonly cause?: unknown;
}

export class Numbering {
  readonly history: BuildHistory | undefined;
  readonly base: BaseVersions | undefined;
  /** The last version that has a number, and its build id; 0 and empty if there is none. */
  readonly lastNumber: number;
  readonly lastBuild: string;
  readonly candidate: Candidate | undefined;
  /** The version of this node's own build: the candidate, or else the last version. */
  readonly newest: Version;
  readonly request: MigrationRequest | undefined;
  /** Why the request cannot be met, if it cannot. */
  readonly requestRefusal: string | undefined;
  readonly #setting: Setting;
  readonly #steps = new Map<string, Version | Error>();

  /** @throws INVALID_OPTION the node's own build is no valid definition */
  constructor(setting: Setting, history: BuildHistory | undefined, request?: MigrationRequest) {
    const { build: ownBuild } = setting.image.deployedBuild;
    const last = history?.versions.at(-1);
    this.#setting = setting;
    this.history = history;
    this.request = request;
    this.base = this.#baseOf(history?.versions[0]);
    this.lastNumber = last?.number ?? this.base?.number ?? 0;
    this.lastBuild = last?.build ?? this.base?.build ?? '';
    const isNumbered =
      this.lastBuild === ownBuild.id && cancelledFor(ownBuild, history).length === 0;
    this.candidate = isNumbered ? undefined : this.#candidateOf();
    // Check that the last version can be upgraded to the candidate. A new cluster skips this: it
    // has no state, and `freeze` has compared the build with the one before it.
    if (last !== undefined && this.candidate?.proposal !== undefined && this.#hasLastBuild()) {
      const step = this.#step(last.number, last.number + 1);
      if (step instanceof Error)
        this.candidate = this.#refusedCandidate(this.candidate.history, step);
    }
    try {
      const early = request && this.#earlyCandidateOf(request);
      this.candidate ??= early;
      if (early !== undefined) this.between(this.lastNumber, this.lastNumber + 1);
    } catch (error) {
      // A refused request is no fault of this node's build.
      if (isNumbered) this.candidate = undefined;
      this.requestRefusal = withDifferingFiles(
        messageOf(error),
        request?.migrations ?? [],
        history,
      );
    }
    const newestNumber = this.lastNumber + Number(this.candidate !== undefined);
    this.newest = must(this.at(newestNumber), 'a node has its own build');
  }

  /** The names of the files of SQL that the cluster has not run: the request's, or this build's. */
  get dueFiles(): string[] {
    const { migrations } = this.request ?? this.#setting.image.deployedBuild.build;
    const applied =
      this.history?.migrations ??
      migrations.filter(({ name }) => this.base?.migrationNames.includes(name) ?? true);
    return dueOf(applied, migrations).flatMap(({ name, sql }) => (sql === undefined ? [] : name));
  }

  /** The indexes of this node's build that the tables lack, if the cluster runs that build. */
  get missingIndexes(): string[] {
    const { build } = this.#setting.image.deployedBuild;
    if (this.history?.versions.at(-1)?.build !== build.id) return [];
    return missingIndexesOf(this.#tablesAfter(this.history.migrations), build);
  }

  #tablesAfter(applied: Tables['applied']): Tables {
    const { linker, image } = this.#setting;
    return { linker, history: this.history, applied, own: image.deployedBuild.build.migrations };
  }

  recordAt(number: number): NumberedBuild | undefined {
    const versions = this.history?.versions ?? [];
    return versions[number - (versions[0]?.number ?? 0)];
  }

  /** Whether this node has the code of a version with a number. It loads nothing. */
  has(number: number): boolean {
    const record = this.recordAt(number);
    return record === undefined ? this.#isInBase(number) : this.#setting.library.has(record.build);
  }

  at(number: number): Version | undefined {
    if (this.#isInBase(number)) return this.base?.versions().find((each) => each.number === number);
    const meaning = this.#historyAt(number);
    return meaning && this.#versionOf(meaning);
  }

  /**
   * The upgrade steps from one version to another. Base versions are stepped through one by one;
   * after those, a single step skips all builds that the partition has missed.
   * @throws why it cannot
   */
  between(from: number, to: number): Version[] {
    const inBase = this.#isInBase(from + 1) ? (this.base?.versions() ?? []) : [];
    const steps = inBase.filter(({ number }) => number > from && number <= to);
    const start = steps.at(-1)?.number ?? from;
    const last = start < to ? this.#step(start, to) : [];
    if (last instanceof Error) throw last;
    return steps.concat(last);
  }

  /**
   * The code id of each version that has one, newest first. Nodes compare these to see whether they
   * mean the same code by a number.
   */
  ids(): string[] {
    const { versions = [], migrations = [] } = this.history ?? {};
    const numbered = this.base?.history === undefined ? (this.base?.versions() ?? []) : [];
    const meanings = versions.map((version): VersionHistory => ({ version, migrations }));
    if (this.candidate !== undefined) meanings.push(this.candidate.history);
    const ids = meanings.flatMap(({ version, migrations: all }, at) => {
      const before = versions[at - 1];
      // The versions that two requests make of one build differ only in their migrations.
      const early =
        before?.build === version.build
          ? all.slice(before.migrationCount, version.migrationCount)
          : [];
      const suffix = early.length === 0 ? '' : `-${exactHash(early.map(nameAndHash).join())}`;
      return version.isFirst ? [] : idOf(version) + suffix;
    });
    return [...numbered.flatMap(({ definition }) => definition._code?.id ?? []), ...ids].reverse();
  }

  /** Reads the build instead of asking `library.has`, because a stored build may be damaged. */
  #hasLastBuild(): boolean {
    return this.#setting.library.find(this.lastBuild) !== undefined;
  }

  #isInBase(number: number): boolean {
    return (
      this.base !== undefined && number >= this.base.oldest.number && number <= this.base.number
    );
  }

  #historyAt(number: number): VersionHistory | undefined {
    if (number === this.lastNumber + 1) return this.candidate?.history;
    const version = this.recordAt(number);
    const migrations = this.history?.migrations.slice(0, version?.migrationCount) ?? [];
    return version && { version, migrations };
  }

  #versionOf(meaning: VersionHistory): Version | undefined {
    const { image, library, linker, withSource, versionCache } = this.#setting;
    const { number, build, keys, isFirst } = meaning.version;
    const names = meaning.migrations.map(nameAndHash);
    const key = JSON.stringify([number, idOf(meaning.version), isFirst, keys, names]);
    const loaded = versionCache.has(key) ? undefined : library.load(build);
    if (loaded === undefined) return versionCache.get(key);
    const frozen = definitionOf(linker, loaded, meaning);
    const { definition } = define(loaded === image.deployedBuild ? withSource(frozen) : frozen);
    versionCache.set(key, versionFrom(definition));
    return versionCache.get(key);
  }

  /**
   * Finds the base versions, given the oldest version of the history. If the history marks that as
   * the first build, it takes precedence over the first build of the folder. Undefined if this node
   * lacks the build, or the history no longer reaches back to the base versions.
   */
  #baseOf(oldestRecorded: NumberedBuild | undefined): BaseVersions | undefined {
    const { image, library } = this.#setting;
    // Whether the recorded history begins with this version (if `isFirst`), or directly after it.
    const leadsTo = (number: number): boolean =>
      oldestRecorded === undefined ||
      oldestRecorded.number === number + Number(!oldestRecorded.isFirst);
    if (image.numberedVersions !== undefined && oldestRecorded?.isFirst !== true) {
      const { definition, id, migrationNames } = image.numberedVersions;
      const { all, oldest, newest } = versionsOf(definition);
      const base = {
        oldest,
        number: newest.number,
        build: id,
        migrationNames,
        versions: () => all,
      };
      return leadsTo(newest.number) ? base : undefined;
    }
    const id = oldestRecorded?.isFirst ? oldestRecorded.build : image.first;
    const build = id === undefined ? undefined : library.find(id);
    const number = build?.version ?? 1;
    if (build === undefined || !leadsTo(number)) return undefined;
    const version = { ...plainVersion(build, number), since: 1, isFirst: true };
    const history = { version, migrations: build.migrations.map(knownOf) };
    let all: readonly Version[] | undefined;
    const versions = (): readonly Version[] => {
      if (all !== undefined) return all;
      const newest = must(this.#versionOf(history), 'the first build was found');
      all = [...versionsOf(newest.definition).all.slice(0, -1), newest];
      return all;
    };
    const oldest = (number > 1 ? versions()[0] : undefined) ?? { number, isPlain: false };
    const migrationNames = build.migrations.map(({ name }) => name);
    return { oldest, number, build: build.id, history, migrationNames, versions };
  }

  #candidateOf(): Candidate {
    const { history, lastNumber } = this;
    const { build } = this.#setting.image.deployedBuild;
    const cancelled = cancelledFor(build, history);
    // The fallback if the build cannot be proposed. It supplies the schemas for the node's own
    // calls, but no partition ever switches to it.
    const unproposed = {
      version: { ...plainVersion(build, lastNumber + 1), cancelled },
      migrations: build.migrations.map(knownOf),
    };
    const refusal = history && refusalOf(build.migrations, history);
    if (refusal !== undefined)
      return {
        history: unproposed,
        refusal: withDifferingFiles(refusal, build.migrations, history),
      };
    try {
      return (
        this.#proposed({
          migrations: build.migrations,
          keys: [],
          unused: this.#setting.unused,
        }) ?? { history: unproposed }
      );
    } catch (error) {
      return this.#refusedCandidate(unproposed, error);
    }
  }

  /** Undefined if the cluster has run the request's files. @throws why they cannot run now */
  #earlyCandidateOf(request: MigrationRequest): Candidate | undefined {
    const { history, candidate, lastBuild } = this;
    const { build } = this.#setting.image.deployedBuild;
    if (history === undefined) throw new Error('the cluster has not recorded its first build yet');
    const earlyFiles = earlyFilesOf(request.migrations, history);
    if (candidate !== undefined && earlyFiles.length === 0) return undefined;
    if (candidate !== undefined)
      throw new Error(
        `a deployment is under way: this node has build ${build.id}, and the cluster runs ${lastBuild}. Finish it, or roll it back`,
      );
    if (earlyFiles.length > 0 && !build.hasFolder)
      throw new Error(`the running build has no folder of migrations. ${deployingAdvice}`);
    const early = earlyFiles.length === 0 ? undefined : this.#proposed(request, earlyFiles);
    const { build: id, migrations, unused } = request;
    const tables = this.#tablesAfter((early?.history ?? history).migrations);
    checkFit(tables, { id, migrations }, { role: 'later', unused });
    return early;
  }

  /**
   * This node's build as the next version. Undefined if that needs the last build, which it lacks.
   *
   * @param target the migrations that lead there: the build's own, or those of a request
   * @throws why it cannot become that version
   */
  #proposed(
    target: MigrationRequest,
    earlyFiles: readonly OfferedMigration[] = [],
  ): Candidate | undefined {
    const { image, library, linker } = this.#setting;
    const { history, lastNumber } = this;
    const { build } = image.deployedBuild;
    const lastBuild = () => library.find(this.lastBuild);
    const draft = proposalOf(build, { history, number: lastNumber + 1, lastBuild, earlyFiles });
    const all = [...(history?.migrations ?? []), ...(draft?.migrations ?? [])];
    const migrations = [...new Map(all.map((each) => [each.name, each])).values()];
    // As after a rollback, the cluster has run migrations that this build lacks. Then the last
    // build is needed, for the routing keys of the tables that this build does not know.
    const hasForeignMigrations = migrations.length > build.migrations.length;
    if (draft === undefined || (hasForeignMigrations && !this.#hasLastBuild())) return undefined;
    const tables = this.#tablesAfter(migrations);
    checkLosses(tables, target.migrations);
    const role = earlyFiles.length > 0 ? 'running' : 'deployed';
    checkFit(tables, build, { role, unused: target.unused });
    const otherKeys = () => ({
      ...keysOf(this.at(lastNumber)?.definition.initial),
      ...Object.fromEntries(target.keys.map(({ table, column }) => [table, column])),
    });
    const keys = keysOfOtherTables(linker, image.deployedBuild, { migrations, otherKeys });
    const proposal = { ...draft, version: { ...draft.version, keys } };
    const meaning = { version: proposal.version, migrations };
    // Throws if the definition is invalid with these tables.
    this.#versionOf(meaning);
    return { history: meaning, proposal };
  }

  #refusedCandidate(history: VersionHistory, error: unknown): Candidate {
    const { migrations } = this.#setting.image.deployedBuild.build;
    const reason = withDifferingFiles(messageOf(error), migrations, this.history);
    return {
      history,
      cause: error,
      refusal: `cannot work on the state of version ${this.lastNumber}: ${reason}`,
    };
  }

  #step(from: number, to: number): Version | Error {
    const key = `${from} ${to}`;
    try {
      if (!this.#steps.has(key)) this.#steps.set(key, this.#newStep(from, to));
    } catch (error) {
      this.#steps.set(key, error instanceof Error ? error : new Error(messageOf(error)));
    }
    return must(this.#steps.get(key), 'a step is made or has failed');
  }

  /**
   * The version `to`, with a `migrate` that runs all migrations which a state of version `from`
   * lacks. It also cancels the timers that the versions in between would have cancelled.
   */
  #newStep(from: number, to: number): Version {
    const [former, target, meaning] = [this.at(from), this.at(to), this.#historyAt(to)];
    const isNumberedOrProposed = to <= this.lastNumber || this.candidate?.proposal !== undefined;
    if (
      former === undefined ||
      target === undefined ||
      meaning === undefined ||
      !isNumberedOrProposed
    )
      throw new Error(`this node lacks a build of the versions ${from} to ${to}`);
    const appliedNames = new Set(
      this.#isInBase(from)
        ? this.base?.migrationNames
        : this.#historyAt(from)?.migrations.map(({ name }) => name),
    );
    const targetBuild = this.#loaded(meaning.version.build);
    const counterparts = counterpartsOf(meaning.migrations, targetBuild.build.migrations);
    const dueMigrations = meaning.migrations.flatMap(
      ({ name, sql: recordedSql }): DueMigration[] => {
        if (appliedNames.has(name)) return [];
        const { sql = recordedSql, build, before } = counterparts.get(name) ?? {};
        if (sql !== undefined) return [{ name, sql }];
        const code = build === undefined ? targetBuild : this.#loaded(build);
        return [{ code, previousBuild: before === undefined ? undefined : this.#loaded(before) }];
      },
    );
    const ends = { from: former.definition, to: target.definition, own: targetBuild };
    const definition = stepOf(this.#setting.linker, ends, dueMigrations);
    const skippedVersions = this.history?.versions.filter(
      ({ number }) => number > from && number < to,
    );
    const cancelled = [...(skippedVersions ?? []), meaning.version].flatMap(
      (each) => each.cancelled,
    );
    return { ...target, definition, former, ...(cancelled.length > 0 && { cancelled }) };
  }

  #loaded(id: string): LoadedBuild {
    const loaded = this.#setting.library.load(id);
    if (loaded !== undefined) return loaded;
    throw new Error(`a migration needs build ${id}; freeze with \`--keep ${id}\``);
  }
}

function nameAndHash({ name, hash }: Pick<OfferedMigration, 'name' | 'hash'>): string {
  return `${name} ${hash}`;
}
