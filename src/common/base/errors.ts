/**
 * The table of all error codes. Codes are stable, because users search for them, tests compare them and logs carry
 * them. Each code has a default remedy, which is printed after the message. An error may bring its own remedy instead.
 */
export const ERRORS = {
  SHOAL_RUNTIME_UNSUPPORTED: 'Install a newer Node.js, or build the container image again with --pull.',
  SHOAL_CONFIG_INVALID: 'Correct the named key; "shoalmq check-config" prints what is in effect.',
  SHOAL_CONFIG_UNREADABLE: 'Check that the file exists, is readable, and is valid YAML.',
  SHOAL_LISTEN_IN_USE: 'Stop the other program on that port, or choose another port.',
  SHOAL_LISTEN_FAILED: 'Check that the host is an address of this machine and that the port may be opened.',
  SHOAL_INSECURE_LISTENER:
    'Set auth.requireLogins: true to admit only stored logins, configure auth.passwordFile, or bind to 127.0.0.1. Only a broker that is meant for everybody takes auth.anonymous: true.',
  SHOAL_AUTH_FILE: 'Correct the named line.',
  SHOAL_AUTH_PLUGIN: 'Check auth.plugin: a JavaScript module that exports "hooks" (see docs/plugins.md).',
  SHOAL_TLS_CERTIFICATE:
    'Check that the certificate and key files exist, are PEM, and belong together, and that passphraseFile opens the key.',
  SHOAL_INSECURE_CLUSTER:
    'Give all hosts the same cluster.keyFile (openssl rand -base64 32 > FILE), bind cluster.host to 127.0.0.1, or accept the risk with cluster.insecure: true.',
  SHOAL_INSECURE_RPC:
    'Give all hosts certificates of one authority (rpc.tls.certFile, keyFile and caFile), bind cluster.host and rpc.host to 127.0.0.1, or accept the risk with cluster.insecure: true.',
  SHOAL_CLUSTER_KEY:
    'Create cluster.keyFile with "openssl rand -base64 32 > FILE", the same on all hosts; a pass phrase of 16 characters or more works, too.',
  SHOAL_CLUSTER_ADDRESS:
    'Set cluster.advertise to the address, or address:port, at which the other hosts reach this one.',
  SHOAL_ADMIN_TOKEN: 'Delete the file: the node makes a new one at its next start.',
  SHOAL_ADMIN_UNREACHABLE:
    'Name a running node as it was started (--config FILE, --set node.dataDir=DIR), or by --url and --token-file. A node with storage.kind memory can be asked when it has admin.enabled: true.',
  SHOAL_ADMIN_REFUSED:
    '"shoalmq cluster members", "shoalmq kv ranges" and "shoalmq kv stores" show what the node knows.',
  SHOAL_DATA_DIR_LOCKED: 'Another process uses this data directory: stop it, or choose another node.dataDir.',
  SHOAL_DATA_DIR_UNUSABLE: 'Check that node.dataDir can be created and written by this user.',
  SHOAL_STORAGE_CORRUPT:
    'The database cannot be trusted and is not served: restore a copy of all of node.dataDir, or move all of it away; its parts belong together. "shoalmq storage salvage FILE" saves what is readable.',
  SHOAL_STORAGE_VERSION:
    'The data was written by a newer ShoalMQ: run that version, or another node.dataDir.',
  SHOAL_RELEASE_TOO_OLD: 'Upgrade the other nodes first, as docs/upgrade.md describes.',
  SHOAL_BACKUP_FILE: 'Make another backup, or name the right file.',
  SHOAL_STORAGE_FULL: 'Free disk space. Everything that was acknowledged is stored.',
  SHOAL_STORAGE_IO:
    'The system has failed an operation on a file. Look for the cause in its log (dmesg), repair the disk or copy node.dataDir to another one, and start again: the start checks the data. If a part stays unreadable, "shoalmq storage salvage FILE" saves the rest.',
} as const;

export type ErrorCode = keyof typeof ERRORS;

/** An error with a stable code and a remedy. Startup prints it in one line, without a stack. */
export class ShoalError extends Error {
  override readonly name = 'ShoalError';
  readonly code: ErrorCode;
  readonly remedy: string;

  constructor(code: ErrorCode, message: string, options?: ErrorOptions & { readonly remedy?: string }) {
    super(message, options);
    this.code = code;
    this.remedy = options?.remedy ?? ERRORS[code];
  }
}

/** Returns whether an engine ran out of disk space. The transaction then had no effect, and the next one may fit. */
export function isStorageFull(error: unknown): boolean {
  return error instanceof ShoalError && error.code === 'SHOAL_STORAGE_FULL';
}

/** Returns whether an engine has ended because of its files, its disk, or another process that writes to them. */
export function isStorageError(error: unknown): error is ShoalError {
  const codes: ErrorCode[] = ['SHOAL_STORAGE_CORRUPT', 'SHOAL_STORAGE_IO', 'SHOAL_DATA_DIR_LOCKED'];
  return error instanceof ShoalError && codes.includes(error.code);
}
