// What the compiler infers from a command or query for its callers. A node and the client share
// these types, so they must not need those of Node.js.

export type Verdict<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly { readonly message: string }[] };

/** A schema that turns a `Given` into an `Output`. */
export interface Schema<Given = unknown, Output = Given> {
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => Verdict<Output> | Promise<Verdict<Output>>;
    readonly types?: { readonly input: Given; readonly output: Output } | undefined;
  };
}

declare const refusalBrand: unique symbol;

/**
 * The type of `context.refuse(…)`, which tells the compiler how a command can be refused. No such
 * value exists at run time.
 */
export interface Refusal<Code extends string = string, Details = unknown> {
  readonly [refusalBrand]: { readonly code: Code; readonly details: Details };
}

/** What the caller of a command or query passes. */
export type GivenOf<Operation> = Operation extends {
  readonly options: { readonly input?: Schema<infer Given, unknown> };
}
  ? Given
  : Operation extends (state: never, ...rest: infer Rest) => unknown
    ? Rest extends readonly []
      ? void
      : Rest[0]
    : never;

type OutcomeOf<Operation> = Operation extends (...given: never) => infer Outcome ? Outcome : never;

/** What a command gives unless it is refused. */
export type ResultOf<Command> = Exclude<OutcomeOf<Command>, Refusal>;

/** The refusals of a command, as `{ refusal, details }`. */
export type RefusalOf<Command> = Described<Extract<OutcomeOf<Command>, Refusal>>;
type Described<Each> =
  Each extends Refusal<infer Code, infer Details>
    ? { readonly refusal: Code; readonly details: Details }
    : never;

export type AnswerOf<Query> = Query extends {
  readonly options: { readonly combine?: (parts: never, input: never) => infer Answer };
}
  ? Exclude<Answer, Refusal>
  : ResultOf<Query>;

/** The answer of a query, or one of its refusals. */
export type QueryAttempt<Query> =
  { readonly refusal: undefined; readonly result: AnswerOf<Query> } | RefusalOf<Query>;

/** The result of a command, or one of its refusals. */
export type Attempt<Command> =
  { readonly refusal: undefined; readonly result: ResultOf<Command> } | RefusalOf<Command>;

export type Arguments<Operation, Options> =
  undefined extends GivenOf<Operation>
    ? [input?: GivenOf<Operation>, options?: Options]
    : [input: GivenOf<Operation>, options?: Options];

/** The commands or queries that have the option `public`. */
export type PublicNames<Operations> = {
  [Name in keyof Operations]: Operations[Name] extends {
    readonly options: { readonly public?: infer IsPublic };
  }
    ? true extends IsPublic
      ? Name
      : never
    : never;
}[keyof Operations];
