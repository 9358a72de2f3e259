import {
  isVerified,
  listNamesOf,
  NAMED_AS_ID,
  type Owner,
  userDigestOf,
  userOf,
  withList,
} from '../../../common/contract/owner.js';
import { joinLogin, splitLogin } from '../../../common/plugin/login-name.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import { STORED_USERS, type UserList } from '../../auth/auth.js';

/** Follows the name of a list whose login names no tenant, because the listener has chosen that. */
const WITHOUT_TENANT = '*';

type Client = Pick<Identity, 'tenant' | 'clientId'>;

/** The digests of a list's user names, in both directions. */
interface Index {
  readonly version: number;
  /** The number of the list's logins. */
  readonly size: number;
  readonly digestsByName: ReadonlyMap<string, string>;
  readonly namesByDigest: ReadonlyMap<string, string>;
}

/**
 * Relates the owners of sessions (contract/owner.ts) to the stored users and the password files. The broker learns of a
 * user's deletion only from these. A list is hashed only once a client id has been refused, and each name only once.
 */
export class Owners {
  /** Returns the thread's lists of users by their names. */
  lists = (): ReadonlyMap<string, UserList> => NO_LISTS;
  /** Returns false while the thread's copy of the stored users may lack some. */
  areStoredUsersCurrent = (): boolean => true;
  private readonly indexes = new WeakMap<UserList, Index>();

  /** Adds the list that has the user to an owner that is to be stored. */
  withListOf(owner: Owner, { tenant, user, grant }: Pick<Identity, 'tenant' | 'user' | 'grant'>): Owner {
    if (!isVerified(owner)) return owner;
    const suffix = grant?.hasListenerTenant ? WITHOUT_TENANT : '';
    const login = suffix === '' ? joinLogin(tenant, user) : user;
    // A token may name a user "a/b", who is not the user "b" of a list's login "a/b".
    if (splitLogin(login).user !== user) return owner;
    const lists = this.lists();
    const list = lists.values().find(({ logins }) => logins?.has(login));
    if (list === undefined) return owner;
    const [name, place] = lists.keys().filter(one => lists.get(one) === list);
    return place === undefined ? withList(owner, name + suffix) : withList(owner, name + suffix, place);
  }

  /** Returns true only if the list that had a stored session's owner certainly has that user no longer. */
  isDeleted(owner: Owner, client: Client): boolean {
    const [stored = '', place = ''] = listNamesOf(owner);
    const hasTenant = !stored.endsWith(WITHOUT_TENANT);
    const name = hasTenant ? stored : stored.slice(0, -WITHOUT_TENANT.length);
    const lists = this.lists();
    const lacksUser = (list: UserList): boolean => {
      if (list.logins === undefined) return false;
      if (list === lists.get(STORED_USERS) && !this.areStoredUsersCurrent()) return false;
      const user = this.nameIn(list, owner, client);
      return user === undefined || !list.logins.has(hasTenant ? joinLogin(client.tenant, user) : user);
    };
    const list = lists.get(name);
    // A file that has another path now may also have left its users to another list.
    return list === undefined ? lists.has(place) && lists.values().every(lacksUser) : lacksUser(list);
  }

  /** Returns the owner's name if it is that of a stored user. Any other name may be a secret. */
  storedNameOf(owner: Owner, client: Client): string | undefined {
    const list = this.lists().get(STORED_USERS);
    const user = list && this.nameIn(list, owner, client);
    if (user === undefined) return undefined;
    return [joinLogin(client.tenant, user), user].some(login => list!.logins?.has(login)) ? user : undefined;
  }

  private nameIn(list: UserList, owner: Owner, { clientId }: Client): string | undefined {
    const user = userOf(owner);
    return user === NAMED_AS_ID ? clientId : this.indexOf(list).namesByDigest.get(user);
  }

  private indexOf(list: UserList): Index {
    const { version, logins = NO_LISTS } = list;
    const known = this.indexes.get(list);
    if (known?.version === version && known.size === logins.size) return known;
    const digestsByName = new Map<string, string>();
    const namesByDigest = new Map<string, string>();
    // A stored owner may be a token's user whose name equals a whole login.
    for (const login of logins.keys())
      for (const name of [splitLogin(login).user, login]) {
        const digest = digestsByName.get(name) ?? known?.digestsByName.get(name) ?? userDigestOf(name);
        digestsByName.set(name, digest);
        namesByDigest.set(digest, name);
      }
    const index = { version, size: logins.size, digestsByName, namesByDigest };
    this.indexes.set(list, index);
    return index;
  }
}

const NO_LISTS: ReadonlyMap<string, UserList> = new Map();
