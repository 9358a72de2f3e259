/** Checks the URL of a bridge, whose scheme chooses its kind. */

/** The systems other than MQTT brokers to which a bridge can write. Such a bridge is called a sink. */
export type SinkKind = 'kafka' | 'postgres' | 'http';

export function sinkKindOf(url: string): SinkKind | undefined {
  return /^(kafka(?=s?:)|postgres(?=(ql)?:)|http(?=s?:))/.exec(url)?.[1] as SinkKind | undefined;
}

const SCHEMES = 'mqtt://, mqtts://, ws://, wss://, kafka://, kafkas://, postgres://, http:// or https://';
export const URL_ERROR = `must be ${SCHEMES} with a host; a user name and a password have keys of their own`;

/** Returns what is wrong with a URL. The text never quotes it, because it may hold a secret. */
export function urlError(text: string): string | undefined {
  return withLoginHint(text, formError(text));
}

/** Replaces the error of a PostgreSQL URL whose password has cut it short. */
export function withLoginHint(text: string, error: string | undefined): string | undefined {
  if (error === undefined || !/^postgres\w*:\/\/[^:/?#]*:[^/?#]*[/?#].*@[^@/?#]+\//s.test(text)) return error;
  return 'has a #, / or ? in its password; write them as %23, %2F and %3F, or use the key password';
}

function formError(text: string): string | undefined {
  if (/^(kafka|postgres)\w*:\/\/([^/]*@)?[^/@]*,[^/@]*(\/|$)/.test(text))
    return 'names several hosts; make url a list with one URL for each';
  if (!URL.canParse(text)) return URL_ERROR;
  const url = new URL(text);
  const kind = sinkKindOf(text);
  if (kind === 'postgres') return postgresError(url);
  if (!/^(mqtt|ws|kafka|http)s?:\/\/[^/?#@]+([/?][^#]*)?$/.test(text)) return URL_ERROR;
  if (kind === 'kafka')
    return /^\/[\w.-]{1,249}$/.test(url.pathname + url.search)
      ? undefined
      : 'must end with a Kafka topic of letters, digits, ., _ and -, as in kafka://127.0.0.1:9092/telemetry';
  return url.protocol.startsWith('mqtt') && (url.pathname.length > 1 || url.search !== '')
    ? URL_ERROR
    : undefined;
}

/** The parameters of libpq that a sink takes, with their values. A sink always moves on from a server that is read-only. */
const POSTGRES_VALUES = new Map([
  ['sslmode', 'disable|allow|prefer|require|verify-ca|verify-full'],
  ['channel_binding', 'disable|prefer|require'],
  ['target_session_attrs', 'any|read-write|primary'],
  ['connect_timeout', '[0-9]{1,6}'],
  ['application_name', '.*'],
  ['options', '.*'],
]);
/** The parameters of libpq for which a bridge has keys. */
const POSTGRES_KEYS = new Map([
  ['sslrootcert', 'caFile, or caPem in a stored definition'],
  ['sslcert', 'certFile, or certPem in a stored definition'],
  ['sslkey', 'keyFile, or keyPem in a stored definition'],
  ['sslpassword', 'passphraseFile, or passphrase in a stored definition'],
  ['user', 'username'],
  ['password', 'password'],
  ['passfile', 'passwordFile, or password in a stored definition'],
]);

function parameterError(parameters: URLSearchParams): string | undefined {
  for (const [name, value] of parameters) {
    if (POSTGRES_KEYS.has(name)) return `takes no ${name}; use the key ${POSTGRES_KEYS.get(name)}`;
    const values = POSTGRES_VALUES.get(name);
    if (values === undefined) return `takes no parameter but ${[...POSTGRES_VALUES.keys()].join(', ')}`;
    if (parameters.getAll(name).length > 1 || !new RegExp(`^(${values})$`).test(value))
      return `takes one ${name}, which matches ${values}`;
  }
  return undefined;
}

function postgresError({
  hostname,
  pathname,
  searchParams,
  hash,
  username,
  password,
}: URL): string | undefined {
  if (hostname === '' || hash !== '' || !/^\/[^/]+$/.test(pathname))
    return 'must name a host and a database, as in postgres://shoal@127.0.0.1:5432/iot';
  try {
    decodeURIComponent(username + password + pathname);
    return parameterError(searchParams);
  } catch {
    return 'has a % that must be written as %25';
  }
}

/** Returns whether the keys for TLS have an effect with this URL. For PostgreSQL they switch it on. */
export function takesTlsKeys(url: string): boolean {
  return (
    /^(mqtts|wss|kafkas|https|postgres(ql)?):/.test(url) && !/^postgres.*[?&]sslmode=disable(&|$)/.test(url)
  );
}
