// What a cluster records of the builds of a service, and what a node and its machines tell each
// other about them (docs/internals/builds.md). A build is a service's code, bundled ("frozen") with
// its migrations. The cluster numbers its builds as versions, and a partition migrates to a later
// version at a log entry called the switch.

/** The builds that a cluster has run for one service. It is a part of the partition map. */
export interface BuildHistory {
  /** The hash space of the service. */
  readonly space: number;
  /** Ascending, without gaps. Old ones are dropped. */
  readonly versions: readonly NumberedBuild[];
  /** In the order in which the cluster has run them. The list only grows. */
  readonly migrations: readonly KnownMigration[];
  /** The commands whose timers an operator has cancelled, for the next version with this build. */
  readonly cancelling: { readonly build: string; readonly commands: readonly string[] } | undefined;
}

/** One version of a service: its number, and the build that it stands for. It never changes. */
export interface NumberedBuild {
  readonly number: number;
  readonly build: string;
  /** A lower bound on the versions that partitions were in when this version got its number. */
  readonly since: number;
  /** How many of the history's migrations a state in this version has had. */
  readonly migrationCount: number;
  /** The key columns of the tables that only other builds know. */
  readonly keys: readonly { readonly table: string; readonly column: string }[];
  /** The switch to this version cancels the timers of these commands. */
  readonly cancelled: readonly string[];
  /**
   * The cluster may have run this code before it was bundled as a build, so stored states do not
   * record the build.
   */
  readonly isFirst: boolean;
}

/** A file of SQL, or the options `migrate` and `migrateTimer` of one build. */
export interface KnownMigration {
  readonly name: string;
  readonly hash: string;
  /** Whether a build that lacks it may work on the state. */
  readonly isReversible: boolean;
  /**
   * The file's SQL. Stored only once some version's build lacks the file, because the SQL is still
   * needed to define its tables.
   */
  readonly sql: string | undefined;
}

/** A migration as a build has it: an SQL file if it has `sql`, and otherwise code. */
export interface OfferedMigration {
  readonly name: string;
  readonly hash: string;
  readonly sql?: string | undefined;
  /** The hashes of earlier texts. A cluster that has run one of those does not run this one. */
  readonly replaces?: readonly string[] | undefined;
}

/**
 * What `kommander migrate` tells of a build that is not deployed yet. The running build then
 * becomes the next version once more, with those files of SQL that the cluster has not run.
 */
export interface MigrationRequest {
  /** All migrations of that build, in its order. */
  readonly migrations: readonly OfferedMigration[];
  /** The key column of each of its tables. */
  readonly keys: NumberedBuild['keys'];
  /** Its id. */
  readonly build?: string | undefined;
  /** The command's variable KOMMANDER_UNUSED. */
  readonly unused?: string | undefined;
}

/** The next version of a history. */
export interface BuildProposal {
  /** The last number in the history that this proposal was made from, or 0. */
  readonly after: number;
  readonly version: NumberedBuild;
  /** The migrations that the history lacks, and those that get their `sql`. */
  readonly migrations: readonly KnownMigration[];
}

/**
 * What a node tells a machine, before the machine gets a state or an entry that depends on it.
 *
 * @internal
 */
export interface BuildNews {
  readonly space: number;
  readonly history: BuildHistory | undefined;
  /** If present, no replica on this node will need an earlier version again. */
  readonly neededVersion?: number | undefined;
  /** Present for as long as an administrator waits for it. */
  readonly request?: MigrationRequest | undefined;
}

/** What all members must agree on before a partition begins or switches. */
export interface OfferedBuild {
  /** The build that this node was deployed with. */
  readonly build: string;
  /** Whether it is the version that a cluster without a history is assumed to be in. */
  readonly isFirst: boolean;
  /** The last version that has a number, and its build. They are 0 and empty if there is none. */
  readonly lastNumber: number;
  readonly lastBuild: string;
  /** The latest build that a partition may still run, and that this node lacks. */
  readonly lackedBuild: string | undefined;
  /** Why the cluster must not switch to this node's build, as a sentence without its subject. */
  readonly problem: string | undefined;
}

/**
 * The part of an `Agenda` (what a machine reports to its node) that only a service with builds has.
 */
export interface BuildFacts extends OfferedBuild {
  /** `problem` is permanent, so the node must not start. */
  readonly isRefused: boolean;
  /** Present if the newest version has no number yet, and this node can describe it. */
  readonly proposal: BuildProposal | undefined;
  /** Present while the history is empty: records the first build of the folder. */
  readonly adoption: BuildProposal | undefined;
  /** The files of SQL that the cluster has not run: those of the request, or else of this build. */
  readonly dueFiles?: readonly string[];
  /** Why those of the request cannot run now, as a sentence. */
  readonly requestRefusal?: string | undefined;
  /** While the cluster runs this build: its indexes that other builds' migrations have removed. */
  readonly missingIndexes?: readonly string[];
}

/** The bounds of a history. */
export const historyLimits = {
  /** Versions that are kept although no partition is in them. */
  keptMax: 256,
  versionsMax: 1_024,
  migrationsMax: 16_384,
  /** Of all `sql` together, in UTF-16 units. */
  sqlLengthMax: 262_144,
  cancelledMax: 64,
} as const;
