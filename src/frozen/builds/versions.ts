// Gives a node the code for each version number of a service that is deployed as builds
// (docs/internals/builds.md). A build is the service's bundled code with its migrations. The
// cluster records in a history which build has which number, and the node passes each new history
// to `hear`. This class then updates its `Numbering`, the immutable map from numbers to code. It
// also stores the builds on the node's disk, because a partition may still need one that the next
// deployment no longer carries.
//
// - The `image` is the folder of builds that the node was deployed with; `image.deployedBuild` is
// the current
//   one.
// - The `candidate` is that build while the cluster has not yet given it a number.
// - The `base` is the versions that the cluster may have run before it had a history.
// - `home` is what the node provides: a place to store builds, and whether to run the source
//   instead of its own build.

import { isDeepStrictEqual } from 'node:util';
import { assert } from '../../base/assert.ts';
import { asError, messageOf } from '../../base/thrown.ts';
import type {
  BuildFacts,
  BuildHistory,
  BuildNews,
  BuildProposal,
  MigrationRequest,
} from '../../ports/builds.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import type { Builds, BuildsHome, Version, Versions } from '../../services/service/versions.ts';
import { codecsOf, draftOf } from '../chain.ts';
import { type Image, Library } from './library.ts';
import { BuildStore } from './store.ts';
import { Numbering, type Setting } from './version-list.ts';

export class BuildVersions implements Versions, Builds {
  readonly builds: Builds = this;
  readonly #setting: Setting;
  readonly #source: AnyDefinition | undefined;
  readonly #home: BuildsHome | undefined;
  #numbering: Numbering;
  /** The number by which the cluster identifies the service (its hash space), once it is known. */
  #space: number | undefined;
  /** Caches the last version that `at` has returned, other than the newest. */
  #cached: { readonly numbering: Numbering; readonly version: Version } | undefined;
  #isOwnBuildStored = false;
  #storeFailure: string | undefined;
  /** Lazily cached values that are derived from the numbering. */
  #derived: {
    all?: readonly Version[];
    oldest?: Versions['oldest'];
    ids?: string[];
    dueFiles?: string[];
    missingIndexes?: string[];
  } = {};

  /**
   * @param source the definition as it is now, if there is one
   * @param home absent outside a node, where the build is assumed to be numbered already
   * @throws INVALID_OPTION
   */
  constructor(image: Image, source?: AnyDefinition, home?: BuildsHome) {
    const linker = {
      require: image.require,
      codecs: codecsOf(image.deployedBuild.sourceDefinition),
    };
    // `authorize` is not replicated, and may use what the application has set up at its start.
    const withSource = (frozen: AnyDefinition): AnyDefinition => {
      if (source === undefined) return frozen;
      if (home?.runsSource !== false) return draftOf(source, frozen);
      return { ...frozen, ...(source.authorize && { authorize: source.authorize }) };
    };
    this.#source = source;
    this.#home = home;
    this.#setting = {
      image,
      library: new Library(image),
      linker,
      unused: home?.unused,
      withSource,
      versionCache: new Map(),
    };
    this.#numbering = new Numbering(this.#setting, undefined);
    this.check();
    const { proposal } = this.#numbering.candidate ?? {};
    // Outside a node, no cluster will number the build, so act as if one had.
    if (home === undefined && proposal !== undefined)
      this.#numbering = new Numbering(this.#setting, historyWith(proposal));
  }

  /** @throws why the node's own build cannot follow the last version */
  check(): void {
    const { refusal, cause } = this.#numbering.candidate ?? {};
    if (refusal !== undefined) throw asError(cause ?? `it ${refusal}`);
  }

  /** A new instance for the same service, for use on a node. */
  on(home: BuildsHome): Versions {
    return new BuildVersions(this.#setting.image, this.#source, home);
  }

  get newest(): Version {
    return this.#numbering.newest;
  }

  get lastNumber(): number {
    return this.#numbering.lastNumber;
  }

  /** The oldest version from which this node has the code of every version up to the last. */
  get oldest(): Versions['oldest'] {
    if (this.#derived.oldest !== undefined) return this.#derived.oldest;
    let number = this.lastNumber + 1;
    while (this.#numbering.has(number - 1)) number -= 1;
    this.#derived.oldest = { number, isPlain: this.#numbering.base?.oldest.isPlain === true };
    return this.#derived.oldest;
  }

  /** The numbered versions that a partition may be in, as far back as this node has their code. */
  get all(): readonly Version[] {
    if (this.#derived.all !== undefined) return this.#derived.all;
    const all: Version[] = [];
    for (let number = this.lastNumber; number >= this.#oldestVersionInUse; number--) {
      const version = this.at(number);
      if (version === undefined) break;
      all.unshift(version);
    }
    this.#derived.all = all;
    return all;
  }

  /** The oldest version that a partition may still be in. */
  get #oldestVersionInUse(): number {
    return this.#numbering.history?.versions.at(-1)?.since ?? 1;
  }

  at(number: number): Version | undefined {
    // Hot path: this is called for every entry and every query.
    return number === this.newest.number ? this.newest : this.#cachedVersionAt(number);
  }

  #cachedVersionAt(number: number): Version | undefined {
    const numbering = this.#numbering;
    if (this.#cached?.numbering === numbering && this.#cached.version.number === number)
      return this.#cached.version;
    const version = numbering.at(number);
    if (version !== undefined) this.#cached = { numbering, version };
    return version;
  }

  buildAt(number: number): string | undefined {
    return this.#numbering.recordAt(number)?.build;
  }

  between(from: number, to: number): Version[] {
    return this.#numbering.between(from, to);
  }

  ids(): string[] {
    this.#derived.ids ??= this.#numbering.ids();
    return this.#derived.ids;
  }

  /**
   * What the node needs in order to agree with the other members on the next version. While the
   * history is empty, `adoption` is the proposal that records the folder's first build in it.
   */
  facts(): BuildFacts {
    const { history, base, candidate, lastNumber, lastBuild, requestRefusal } = this.#numbering;
    const { id: build } = this.#setting.image.deployedBuild.build;
    const { number: oldest } = this.oldest;
    this.#derived.dueFiles ??= this.#numbering.dueFiles;
    this.#derived.missingIndexes ??= this.#numbering.missingIndexes;
    const unrecordedFirst = history?.versions.length ? undefined : base?.history;
    return {
      build,
      isFirst: candidate === undefined && lastNumber === base?.number,
      lastNumber,
      lastBuild,
      lackedBuild: oldest > this.#oldestVersionInUse ? this.buildAt(oldest - 1) : undefined,
      problem: candidate?.refusal ?? this.#storeFailure,
      isRefused: candidate?.refusal !== undefined,
      proposal: candidate?.proposal,
      adoption: unrecordedFirst && { after: 0, ...unrecordedFirst },
      dueFiles: this.#derived.dueFiles,
      missingIndexes: this.#derived.missingIndexes,
      requestRefusal,
    };
  }

  /**
   * Takes the cluster's present history, and stores the node's own build. With `neededVersion`, the
   * oldest version that a replica on this node still needs, it also deletes obsolete builds.
   */
  hear({ space, history, neededVersion, request }: BuildNews): void {
    const { library, image } = this.#setting;
    if (this.#home === undefined) return;
    if (this.#space === undefined) library.open(new BuildStore(this.#home.store, space));
    this.#space ??= space;
    // A machine that was made in a dry run, or whose partition is gone, may report another hash
    // space. That history is not this service's.
    if (space !== this.#space) return;
    this.#renumber(history ?? this.#numbering.history, request);
    if (!this.#isOwnBuildStored) this.#storeOwnBuild();
    if (neededVersion === undefined) return;
    const from = Math.min(neededVersion, this.#oldestVersionInUse);
    const neededVersions = history?.versions.filter(({ number }) => number >= from) ?? [];
    const baseBuild =
      from <= (this.#numbering.base?.number ?? 0) ? (this.#numbering.base?.build ?? []) : [];
    library.keepOnly(
      [image.deployedBuild.build.id, ...neededVersions.map(({ build }) => build)].concat(baseBuild),
    );
    this.#derived = {};
  }

  #renumber(history: BuildHistory | undefined, request: MigrationRequest | undefined): void {
    const { history: previousHistory, request: previousRequest } = this.#numbering;
    if (isDeepStrictEqual(history, previousHistory) && isDeepStrictEqual(request, previousRequest))
      return;
    const { versions = [] } = history ?? {};
    const previousLast = previousHistory?.versions.at(-1);
    const sameNumbered =
      versions.find(({ number }) => number === previousLast?.number) ?? previousLast;
    assert(
      sameNumbered?.build === previousLast?.build,
      'Invariant: a number never goes to another build',
    );
    assert((versions.at(-1)?.number ?? 0) >= (previousLast?.number ?? 0), 'a history only grows');
    this.#numbering = new Numbering(this.#setting, history, request);
    this.#derived = {};
    for (const { number, build } of versions)
      if (number >= this.#oldestVersionInUse) this.#setting.library.tryKeep(build);
  }

  /** The next image may not carry this build, so the node offers it only once it is stored. */
  #storeOwnBuild(): void {
    try {
      this.#setting.library.keep(this.#setting.image.deployedBuild.build.id);
      this.#isOwnBuildStored = true;
      this.#storeFailure = undefined;
    } catch (error) {
      this.#storeFailure = `cannot store its build: ${messageOf(error)}; see to its disk`;
    }
  }
}

/** The history that has only this version. */
export function historyWith({ version, migrations }: BuildProposal): BuildHistory {
  return { space: 0, versions: [version], migrations, cancelling: undefined };
}
