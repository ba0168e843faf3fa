// The files with which a port speaks TLS.

/** Files in PEM format. They are read again when they change. */
export interface TlsFiles {
  /** This node's certificate, followed by the intermediate certificates. */
  readonly certificateFile: string;
  /** Its private key, not encrypted. */
  readonly keyFile: string;
  /** CAs for the certificates of other nodes and clients. Either this or `pins`. */
  readonly caFile?: string;
  /**
   * Public keys of other nodes and clients by name, one or more each: `sha256/BASE64` of the
   * SubjectPublicKeyInfo. The issuer and the expiry date of a certificate are then ignored.
   */
  readonly pins?: Readonly<Record<string, string | readonly string[]>>;
}
