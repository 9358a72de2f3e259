import type { LoginSettings } from './settings.js';

const TUNING_KEY = /^(timeoutMs|connectionsMax|queueMax|cache|jwksRefresh|jwksStale)/;
/** With these keys and headers, the broker and the server prove who they are. */
const CREDENTIAL_KEY = /^(username|password|caFile|caPem|serverName)/;
const CREDENTIAL_HEADER = /(authorization|key|secret|token)$/i;

/**
 * Returns the settings that decide whom a source admits. Its clients stay connected through a change of any
 * other, such as a new password of its database.
 */
export function decisiveSettings(settings: LoginSettings): unknown[] {
  return Object.entries(settings)
    .filter(([key]) => !TUNING_KEY.test(key) && !CREDENTIAL_KEY.test(key))
    .map(([key, value]) => {
      if (key === 'headers') return [key, Object.entries<string>(value).filter(isDecisiveHeader)];
      if (key !== 'url' && key !== 'jwksUrl') return [key, value];
      const { host, pathname, search, searchParams } = new URL(value);
      // No other parameter of PostgreSQL can choose other tables.
      return [key, host, pathname, settings.kind === 'postgres' ? searchParams.get('options') : search];
    });
}

/** A header with a placeholder carries a value of the client. */
function isDecisiveHeader([name, value]: [string, string]): boolean {
  return !CREDENTIAL_HEADER.test(name) || value.includes('${');
}
