// Finds and loads the builds of a service on one node. A build is the service's code, as
// `kommander freeze` has bundled it. A partition may still be in an earlier build than the one that
// was deployed, so the node looks in two places: in its image, the folder of builds that it was
// deployed with, and in its store, the builds that it has saved on its own disk. A bundle is
// evaluated only when a state needs it.

import { assert } from '../../base/assert.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { type Build, checksumOf, pinnedBy } from './format.ts';
import { type LoadedBuild, load, type Require } from './script.ts';
import type { BuildStore } from './store.ts';

/** What a folder of builds gives every node. */
export interface Image {
  /** The build that this node was deployed to run: the folder's current one. */
  readonly deployedBuild: LoadedBuild;
  readonly builds: ReadonlyMap<string, Build>;
  readonly require: Require;
  /** The id of the build that a cluster is assumed to run if it has recorded none. */
  readonly first: string | undefined;
  /** The numbered versions (`earlier/`), instead of a first build. */
  readonly numberedVersions?: {
    readonly definition: AnyDefinition;
    readonly id: string;
    readonly migrationNames: readonly string[];
  };
}

export class Library {
  readonly #image: Image;
  readonly #loaded = new Map<string, LoadedBuild>();
  #store: BuildStore | undefined;

  constructor(image: Image) {
    this.#image = image;
    this.#loaded.set(image.deployedBuild.build.id, image.deployedBuild);
  }

  /** Called once the node's directory is locked. */
  open(store: BuildStore): void {
    assert(this.#store === undefined, 'a service has one place for its builds');
    this.#store = store;
  }

  has(id: string): boolean {
    return this.#loaded.has(id) || this.#image.builds.has(id) || this.#store?.has(id) === true;
  }

  /** Undefined if the build is missing or damaged. */
  find(id: string): Build | undefined {
    const imageBuild = this.#image.builds.get(id);
    const isIntact = imageBuild !== undefined && imageBuild.checksum === checksumOf(imageBuild);
    return isIntact ? imageBuild : (this.#loaded.get(id)?.build ?? this.#store?.read(id));
  }

  /** Runs a build's bundle, and stores the build, because the next image may not contain it. */
  load(id: string): LoadedBuild | undefined {
    if (this.#loaded.has(id)) return this.#loaded.get(id);
    const build = this.find(id);
    if (build === undefined) return undefined;
    this.#loaded.set(id, load(build, this.#image.require));
    this.tryKeep(id);
    return this.#loaded.get(id);
  }

  /**
   * Stores a build, and the other builds whose code its migrations need (`pinnedBy`).
   * @throws the errors of the file system
   */
  keep(id: string): void {
    const build = this.find(id);
    if (build === undefined) return;
    for (const pinned of pinnedBy(build).map((each) => this.find(each)))
      if (pinned !== undefined) this.#store?.persist(pinned);
    this.#store?.persist(build);
  }

  /**
   * A best-effort `persist`, for a build that the node can use for now even if it is not stored.
   */
  tryKeep(id: string): void {
    try {
      if (this.#store?.has(id) === false) this.keep(id);
    } catch {
      // A failing disk is reported elsewhere, and so is a missing build once it is needed.
    }
  }

  /** Deletes the stored builds that these do not need. What fails now is deleted next time. */
  keepOnly(ids: readonly string[]): void {
    const pinned = ids.flatMap((id) => pinnedBy(this.find(id) ?? { migrations: [] }));
    try {
      this.#store?.keepOnly(new Set([...ids, ...pinned]));
    } catch {
      // A leftover file does no harm.
    }
  }
}
