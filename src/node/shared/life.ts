// Shuts down a node and what is attached to it, such as its HTTP port, in order. `close`, `leave`,
// disposal, a removal and a failure all go through the one list of attachments that `Life` keeps. A
// node in a worker thread has a list in each thread.

/**
 * The hooks of a component that lives as long as a node. Each but `tick` is called at most once, in
 * this order.
 */
export interface Attachment {
  /** Called at every tick of the node's timer, in the node's thread; also while the node closes. */
  tick?(): void;
  /**
   * Ends work that needs a working node. It is called as soon as the node fails or is removed,
   * and else when the node closes. It must not throw.
   */
  stop?(): void;
  /**
   * Drains the requests already accepted, within its own time limit. The node still takes calls.
   * @returns undefined if there is nothing to wait for
   */
  beforeClose?(): Promise<unknown> | undefined;
  /** Frees resources. It is called even if an earlier step of closing has failed. */
  afterClose?(): Promise<void> | void;
}

/** The attachments of a node. A later one may use the earlier ones, so it ends before them. */
export class Life {
  readonly #attachments = new Set<Attachment>();
  /** Those with a `tick`. A node may have thousands of others, such as subscriptions. */
  readonly #ticking = new Set<Attachment>();
  readonly #stopped = new Set<Attachment>();
  readonly #closeLayers: () => Promise<void>;
  #hasFailed = false;
  #closing: Promise<void> | undefined;

  constructor(closeLayers: () => Promise<void>) {
    this.#closeLayers = closeLayers;
  }

  get isClosing(): boolean {
    return this.#closing !== undefined;
  }

  attach(attachment: Attachment): void {
    this.#attachments.add(attachment);
    if (attachment.tick !== undefined) this.#ticking.add(attachment);
    if (this.#hasFailed) this.#stop(attachment);
  }

  /** For an attachment that ends before its node. */
  detach(attachment: Attachment): void {
    this.#attachments.delete(attachment);
    this.#ticking.delete(attachment);
    this.#stopped.delete(attachment);
  }

  tick(): void {
    for (const attachment of this.#ticking) attachment.tick?.();
  }

  /**
   * The node has failed or was removed. Its attachments stop, but keep their resources until
   * `close`, so that the HTTP port can still report what has happened.
   */
  fail(): void {
    this.#hasFailed = true;
    for (const attachment of this.#lastFirst()) this.#stop(attachment);
  }

  /** Further calls wait for the first one. @throws the first error, after all steps have run */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    const errors: unknown[] = [];
    const attempt = async (step: () => Promise<void> | void): Promise<void> => {
      try {
        await step();
      } catch (error) {
        errors.push(error);
      }
    };
    for (const attachment of this.#lastFirst()) {
      this.#stop(attachment);
      try {
        // A node that has nothing to finish must refuse calls as soon as `close` has returned its
        // promise, so nothing is awaited then.
        const draining = attachment.beforeClose?.();
        if (draining !== undefined) await draining;
      } catch (error) {
        errors.push(error);
      }
    }
    await attempt(this.#closeLayers);
    for (const attachment of this.#lastFirst()) await attempt(() => attachment.afterClose?.());
    if (errors.length > 0) throw errors[0];
  }

  #stop(attachment: Attachment): void {
    if (this.#stopped.has(attachment)) return;
    this.#stopped.add(attachment);
    attachment.stop?.();
  }

  #lastFirst(): Attachment[] {
    return [...this.#attachments].reverse();
  }
}
