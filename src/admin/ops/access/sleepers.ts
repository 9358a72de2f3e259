/** Finds an absent publisher that new rules may not provide for. The device records know its names, but not its topics. */
import { StoredRules } from '../../../broker/auth/chain/stored-rules.js';
import type { RuleList } from '../../../broker/records/access.js';
import { byteString, clientOfKey, OUTCOME, type Summary } from '../../../common/clients/device-record.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import type { KnownDevice } from '../devices/ranking.js';
import { LOOKED_UP_MAX, type Survey } from '../devices/survey.js';

/** The users of this many absent publishers are looked up. Any further one counts as unchecked. */
const CHECKED_MAX = 20_000;
const QOS_LEVELS = [0, 1, 2];

export interface SleeperTrial {
  /** A tenant, or `ALL_TENANTS`. */
  readonly scope: string;
  /** Returns the lists of a tenant or of `ALL_TENANTS`. A later list replaces an earlier one of its subject. */
  listsOf(scope: string): readonly RuleList[];
  /** Returns whether a tenant would begin to deny unmatched topics. */
  begins(tenant: string): boolean;
  /** Returns whether a permission to publish is withdrawn from a client. Without `user`, that is any user. */
  loses(client: ClientKey, user?: string): boolean;
}

export async function findSleeper(
  survey: Pick<Survey, 'scan' | 'lookUp'>,
  { scope, listsOf, begins, loses }: SleeperTrial,
): Promise<ClientKey | undefined> {
  const rights = new PublishRights(listsOf);
  const isAtRisk = (client: ClientKey, user?: string) =>
    loses(client, user) || (begins(client.tenant) && !rights.provideFor(client, user ?? ''));
  const keys: string[] = [];
  const visit = (key: string, { outcome, publishedAtMs }: Summary) => {
    if (outcome === OUTCOME.CONNECTED || publishedAtMs === 0 || keys.length > CHECKED_MAX) return;
    const client = clientOfKey(key);
    if (client.clientId.startsWith(BRIDGE_ID_PREFIX)) return;
    if (isAtRisk(client)) keys.push(key);
  };
  await survey.scan(scope === ALL_TENANTS ? '' : byteString(`${scope}\0`), {
    device: (key, summary, folded) => folded === undefined && visit(key, summary),
    changingId: visit,
  });
  const unchecked = keys.splice(CHECKED_MAX)[0];
  for (let at = 0; at < keys.length; at += LOOKED_UP_MAX) {
    const devices = await survey.lookUp(keys.slice(at, at + LOOKED_UP_MAX));
    const found = devices.find(
      device =>
        device !== undefined &&
        !isTestByHand(device) &&
        isAtRisk(clientOfKey(device.key), lastUserOf(device)),
    );
    if (found !== undefined) return clientOfKey(found.key);
  }
  return unchecked === undefined ? undefined : clientOfKey(unchecked);
}

function lastUserOf({ connections }: KnownDevice): string {
  return connections.reduce((one, other) => (one.connectedAtMs > other.connectedAtMs ? one : other)).user;
}

/** A client with neither a user name nor an id of its own is usually a test by hand. */
function isTestByHand(device: KnownDevice): boolean {
  return device.summary.outcome === OUTCOME.UNLISTED && lastUserOf(device) === '';
}

class PublishRights {
  private readonly all = new StoredRules();
  /** Only the lists of users and client ids. */
  private readonly own = new StoredRules();
  private readonly listsOf: SleeperTrial['listsOf'];
  private readonly loaded = new Set<string>();

  constructor(listsOf: SleeperTrial['listsOf']) {
    this.listsOf = listsOf;
  }

  /** Reading the lists of all tenants at once would keep the main thread busy. */
  private load(scope: string): void {
    if (this.loaded.has(scope)) return;
    this.loaded.add(scope);
    for (const list of this.listsOf(scope)) {
      const permissions = list.rules.filter(({ permission }) => permission === 'allow');
      this.all.set(list, permissions);
      if (list.kind !== 'all') this.own.set(list, permissions);
    }
  }

  /** Returns true if a rule that was written for the client lets it publish, or any rule allows it every topic. */
  provideFor(client: ClientKey, user: string): boolean {
    for (const scope of [ALL_TENANTS, client.tenant]) this.load(scope);
    const identity = { ...client, user, attributes: {} };
    return QOS_LEVELS.some(qos => {
      const request = {
        identity,
        action: 'publish',
        topic: '#',
        qos,
        retain: false,
        isForAll: true,
      } as const;
      return this.own.allowsPart(request) || this.all.check(request) === 'allow';
    });
  }
}
