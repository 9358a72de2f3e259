/** Checks the URL of a bridge, whose scheme chooses its kind. */

/** The systems other than MQTT brokers to which a bridge can write. Such a bridge is called a sink. */
export type SinkKind = 'kafka' | 'postgres' | 'http';

export function sinkKindOf(url: string): SinkKind | undefined {
  return /^(kafka(?=s?:)|postgres(?=(ql)?:)|http(?=s?:))/.exec(url)?.[1] as SinkKind | undefined;
}

const SCHEMES = 'mqtt://, mqtts://, ws://, wss://, kafka://, kafkas://, postgres://, http:// or https://';
export const URL_FAULT = `must be ${SCHEMES} with a host; a user name and a password have keys of their own`;

/** Returns what is wrong with a URL. The text never quotes it, because it may hold a secret. */
export function urlFault(text: string): string | undefined {
  if (!URL.canParse(text)) return URL_FAULT;
  const url = new URL(text);
  const kind = sinkKindOf(text);
  if (kind === 'postgres') return postgresFault(url);
  if (!/^(mqtt|ws|kafka|http)s?:\/\/[^/?#@]+([/?][^#]*)?$/.test(text)) return URL_FAULT;
  if (kind === 'kafka')
    return /^\/[\w.-]{1,249}$/.test(url.pathname + url.search)
      ? undefined
      : 'must end with a Kafka topic of letters, digits, ., _ and -, as in kafka://127.0.0.1:9092/telemetry';
  return url.protocol.startsWith('mqtt') && (url.pathname.length > 1 || url.search !== '')
    ? URL_FAULT
    : undefined;
}

function postgresFault({ hostname, pathname, search, hash, username, password }: URL): string | undefined {
  if (hostname === '' || hash !== '' || !/^\/[^/]+$/.test(pathname))
    return 'must name a host and a database, as in postgres://shoal@127.0.0.1:5432/iot';
  if (!/^(\?sslmode=(disable|require|verify-ca|verify-full))?$/.test(search))
    return 'takes no parameter but sslmode, which is disable or require';
  try {
    decodeURIComponent(username + password + pathname);
    return undefined;
  } catch {
    return 'has a % that must be written as %25';
  }
}

/** Returns whether the keys for TLS have an effect with this URL. For PostgreSQL they switch it on. */
export function takesTlsKeys(url: string): boolean {
  return /^(mqtts|wss|kafkas|https|postgres(ql)?):/.test(url) && !url.endsWith('?sslmode=disable');
}
