import { z } from 'zod';
import { jsonOf } from '../../common/base/json.js';
import type { TopicRule } from '../../common/plugin/plugin.js';
import { covers } from '../../common/topic/topic.js';
import { intersects } from '../auth/acl.js';
import { filterError } from '../auth/acl-file.js';
import { RULES_MAX } from '../auth/chain/topic-rules.js';
import { isWholeHash, storedLoginError } from '../auth/credentials.js';

/**
 * Translates the file of mosquitto's dynamic security plugin into stored users and rules. The sources are the plugin's
 * manual and its `acl.c` and `auth.c`.
 *
 * The plugin tries a client's own roles and then those of its groups, each by falling priority, and the first ACL that
 * matches decides. Our lists of rules do the same, so the roles are written out for each user. The plugin checks
 * SUBSCRIBE and each delivery by separate ACLs; here a topic may be read where both allow it.
 */
export interface DynamicSecurity {
  readonly users: readonly {
    readonly name: string;
    readonly hash: string;
    readonly rules: readonly TopicRule[];
  }[];
  readonly anonymousRules: readonly TopicRule[];
  /** The users of the file that must not log in. */
  readonly leftOut: readonly string[];
  /** True if some client may subscribe to more than it may receive. */
  readonly filtersDeliveries: boolean;
  readonly problems: readonly string[];
}

const priority = z.number().default(-1);
const roles = z.array(z.object({ rolename: z.string(), priority })).default([]);
const no = z.boolean().default(false);

const fileSchema = z.object({
  changeIndex: z.number().optional(),
  defaultACLAccess: z.object({ publishClientSend: no, publishClientReceive: no, subscribe: no }).prefault({}),
  anonymousGroup: z.string().optional(),
  clients: z
    .array(
      z.object({
        username: z.string(),
        password: z.string().optional(),
        salt: z.string().optional(),
        iterations: z.number().optional(),
        encoded_password: z.string().optional(),
        clientid: z.string().optional(),
        disabled: no,
        roles,
      }),
    )
    .default([]),
  groups: z
    .array(
      z.object({
        groupname: z.string(),
        roles,
        clients: z.array(z.object({ username: z.string(), priority })).default([]),
      }),
    )
    .default([]),
  roles: z
    .array(
      z.object({
        rolename: z.string(),
        allowwildcardsubs: z.boolean().default(true),
        acls: z
          .array(
            z.object({
              acltype: z.string().toLowerCase(),
              topic: z.string(),
              priority: z.number().default(0),
              allow: no,
            }),
          )
          .default([]),
      }),
    )
    .default([]),
});

type File = z.infer<typeof fileSchema>;
type Client = File['clients'][number];
type Role = File['roles'][number];

interface Acl {
  readonly allows: boolean;
  readonly levels: readonly string[];
  /** True if the ACL matches only a SUBSCRIBE with this very filter. */
  readonly isLiteral?: boolean;
}

/** The ACLs of one client in the order in which the plugin tries them, with its defaults at the end. */
interface Acls {
  readonly send: readonly Acl[];
  readonly subscribe: readonly Acl[];
  readonly receive: readonly Acl[];
}

const CLIENT_ID = `\${clientid}`;

/** Returns a string if the text is not a file of the plugin. */
export function translateDynamicSecurity(text: string, path: string): DynamicSecurity | string {
  const parsed = fileSchema.safeParse(jsonOf(text));
  if (!parsed.success) return `${path} is not a file of the dynamic security plugin`;
  const file = parsed.data;
  const problems: string[] = [];
  let filtersDeliveries = false;
  const rulesFor = (who: string, own: readonly Role[], user: string | undefined) => {
    const acls = aclsOf(file, own, user);
    const rules = typeof acls === 'string' ? [] : rulesOf(acls);
    if (typeof acls === 'string' || rules.length >= RULES_MAX) {
      problems.push(
        `${path}: ${who} left out: ${typeof acls === 'string' ? acls : 'the roles have too many ACLs'}`,
      );
      return undefined;
    }
    filtersDeliveries ||= needsFilter(acls);
    problems.push(...lossesOf(acls).map(loss => `${path}: ${loss}`));
    return rules;
  };
  const anonymous = file.groups.find(({ groupname }) => groupname === file.anonymousGroup);
  const anonymousRules =
    rulesFor('anonymous clients are', rolesOf(file, anonymous?.roles ?? []), undefined) ?? [];
  const users = file.clients.flatMap(client => {
    const { username: name } = client;
    const hash = hashOf(client);
    if (client.disabled || hash === undefined) return [];
    const error = clientError(file, client, hash);
    if (error !== undefined) problems.push(`${path}: the user ${name} is left out: ${error}`);
    const rules =
      error === undefined ? rulesFor(`the user ${name} is`, rolesOfClient(file, client), name) : undefined;
    return rules === undefined ? [] : [{ name, hash, rules: [...rules, ...denialsOf(anonymousRules)] }];
  });
  const kept = new Set(users.map(({ name }) => name));
  const leftOut = file.clients.map(({ username }) => username).filter(name => !kept.has(name));
  return { users, anonymousRules, leftOut, filtersDeliveries, problems };
}

function hashOf({ encoded_password, password, salt, iterations }: Client): string | undefined {
  return encoded_password ?? (password && `$7$${iterations}$${salt}$${password}`);
}

function clientError({ clients }: File, { username, clientid }: Client, hash: string): string | undefined {
  if (clientid) return 'it is bound to a client id, which a stored user cannot be';
  if (username.includes('/')) return 'a name with "/" would be a user of another tenant';
  if (clients.filter(other => other.username === username).length > 1) return 'the file has the name twice';
  return isWholeHash(hash) ? storedLoginError(username) : 'its password has an unknown form';
}

/** Sorts by falling priority, and by name among equals. */
function inOrder<Item extends { priority: number }>(
  items: readonly Item[],
  nameOf: (item: Item) => string,
): Item[] {
  return items.toSorted(
    (left, right) =>
      right.priority - left.priority || Buffer.compare(Buffer.from(nameOf(left)), Buffer.from(nameOf(right))),
  );
}

function rolesOf(file: File, named: Client['roles']): Role[] {
  return inOrder(named, ({ rolename }) => rolename).flatMap(
    ({ rolename }) => file.roles.find(role => role.rolename === rolename) ?? [],
  );
}

function rolesOfClient(file: File, client: Client): Role[] {
  const groups = file.groups.flatMap(group => {
    const member = group.clients.find(({ username }) => username === client.username);
    return member === undefined ? [] : [{ ...group, priority: member.priority }];
  });
  return [client, ...inOrder(groups, ({ groupname }) => groupname)].flatMap(owner =>
    rolesOf(file, owner.roles),
  );
}

/** Returns a string for ACLs that no rule can stand for. */
function aclsOf(file: File, own: readonly Role[], user: string | undefined): Acls | string {
  // Only mosquitto 2.1 fills in %u and %c, and only it writes these fields.
  const hasPatterns = file.changeIndex !== undefined || file.clients.some(client => client.encoded_password);
  for (const { rolename, acls, allowwildcardsubs } of own) {
    if (!allowwildcardsubs) return `the role ${rolename} forbids wildcards in filters`;
    const odd = acls.find(({ topic }) => /^$|^eq |\$\{/.test(topic) || filterError(topic.split('/')));
    if (odd !== undefined)
      return `no rule can have the topic ${JSON.stringify(odd.topic)} of the role ${rolename}`;
    if (hasPatterns && /^$|[+#]|\$\{/.test(user ?? '') && acls.some(({ topic }) => topic.includes('%u')))
      return `the name cannot stand for %u in the role ${rolename}`;
  }
  const listed = (...types: string[]) =>
    own.flatMap(({ acls }) =>
      types.flatMap(type =>
        inOrder(
          acls.filter(({ acltype }) => acltype === type),
          () => '',
        ).map(({ allow, topic }) => {
          const isLiteral = type === 'subscribeliteral';
          const fill = (level: string) => (level === '%u' ? user! : level === '%c' ? CLIENT_ID : level);
          return {
            allows: allow,
            isLiteral,
            levels: topic.split('/').map(hasPatterns && !isLiteral ? fill : String),
          };
        }),
      ),
    );
  const otherwise = (allows: boolean, ...filters: string[]) =>
    allows ? filters.map(filter => ({ allows, levels: filter.split('/') })) : [];
  const { publishClientSend, publishClientReceive, subscribe } = file.defaultACLAccess;
  return {
    send: [...listed('publishclientsend'), ...otherwise(publishClientSend, '#')],
    subscribe: [...listed('subscribeliteral', 'subscribepattern'), ...otherwise(subscribe, '#', '$SYS/#')],
    receive: [...listed('publishclientreceive'), ...otherwise(publishClientReceive, '#', '$SYS/#')],
  };
}

function rulesOf({ send, subscribe, receive }: Acls): TopicRule[] {
  const rule = (action: TopicRule['action'], allows: boolean, topic: string): TopicRule => ({
    permission: allows ? 'allow' : 'deny',
    action,
    topic,
  });
  const reading = subscribe.flatMap(({ allows, levels, isLiteral }) => {
    if (!allows) return [rule('subscribe', false, `${isLiteral ? 'eq ' : ''}${levels.join('/')}`)];
    return decidingOn(levels, receive).flatMap(other => {
      const both = intersection(levels, other.levels, !other.allows);
      return both === undefined ? [] : [rule('subscribe', other.allows, both.join('/'))];
    });
  });
  const rules = [...send.map(({ allows, levels }) => rule('publish', allows, levels.join('/'))), ...reading];
  // The plugin's own topics have no meaning here.
  return rules.filter(({ topic }) => !topic!.startsWith('$CONTROL/'));
}

/** Returns the ACLs up to the first that covers the whole filter, because later ones decide nothing about it. */
function decidingOn(filter: readonly string[], acls: readonly Acl[]): readonly Acl[] {
  const last = acls.findIndex(({ levels }) => covers(levels, filter));
  return last < 0 ? acls : acls.slice(0, last + 1);
}

/** Returns the filter that matches what both filters match. With `mayBeWider`, a client id is taken to equal any level. */
function intersection(
  left: readonly string[],
  right: readonly string[],
  mayBeWider: boolean,
): string[] | undefined {
  const open = (levels: readonly string[]) =>
    levels.map(level => (mayBeWider && level === CLIENT_ID ? '+' : level));
  if (!intersects(open(left), open(right)) && !(mayBeWider && [left[0], right[0]].includes(CLIENT_ID)))
    return undefined;
  const both: string[] = [];
  for (let at = 0; at < Math.max(left.length, right.length); at++) {
    if (left[at] === '#') return [...both, ...right.slice(at)];
    if (right[at] === '#') return [...both, ...left.slice(at)];
    both.push(left[at] === '+' || left[at] === undefined ? right[at]! : left[at]!);
  }
  return both;
}

/** The rules of anonymous clients are stored for all clients, so each user's own list must end before them. */
function denialsOf(anonymous: readonly TopicRule[]): TopicRule[] {
  const allowed = anonymous.filter(({ permission }) => permission === 'allow');
  const topics = allowed.map(({ topic }) => (/^\$[^{]/.test(topic!) ? `${topic!.split('/')[0]}/#` : '#'));
  return [...new Set(topics)].map(topic => ({ permission: 'deny', action: 'all', topic }));
}

function needsFilter({ subscribe, receive }: Acls): boolean {
  return subscribe.some(({ allows, levels }, at) => {
    const first = receive.find(other => intersects(other.levels, levels));
    const isReceived = first?.allows === true && covers(first.levels, levels);
    return allows && (!isReceived || deniedWithin(subscribe, at).length > 0);
  });
}

/** Returns the earlier patterns that deny a part of an allowed filter. mosquitto applies them only to narrower filters. */
function deniedWithin(subscribe: readonly Acl[], at: number): Acl[] {
  const { levels } = subscribe[at]!;
  return subscribe
    .slice(0, at)
    .filter(
      other =>
        !other.allows &&
        intersects(other.levels, levels) &&
        (other.isLiteral || !covers(other.levels, levels)),
    )
    .filter(other => !other.isLiteral || !other.levels.some(level => level === '+' || level === '#'));
}

/** Returns the ways in which the rules allow less than the ACLs did. */
function lossesOf({ send, subscribe, receive }: Acls): string[] {
  const losses = subscribe.flatMap(({ allows, levels }, at) => {
    if (!allows) return [];
    const filter = levels.join('/');
    if (levels[0] === '$share') return [`${filter} has no effect: allow the filter behind the group`];
    return deniedWithin(subscribe, at)
      .filter(denied =>
        decidingOn(denied.levels, receive).some(one => one.allows && intersects(one.levels, denied.levels)),
      )
      .map(denied => `a subscription to ${filter} no longer delivers ${denied.levels.join('/')}`);
  });
  const isLiteral = ({ levels }: Acl) => levels.includes('%u') || levels.includes('%c');
  if ([...send, ...subscribe, ...receive].some(isLiteral))
    losses.push('%u and %c are taken literally, as mosquitto 2.0 takes them');
  return losses;
}
