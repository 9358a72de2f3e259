import type { z } from 'zod';
import type { Frozen } from '../../common/base/data.js';
import type { Response } from './response.js';

/** A `viewer` may only read, a `publisher` may only publish, and an `administrator` may do everything. */
export const ROLES = ['viewer', 'publisher', 'administrator'] as const;
export type Role = (typeof ROLES)[number];

/** The authenticated sender of a request. */
export interface Caller {
  /** The name of the API key or the person, as the audit log shows it. */
  readonly name: string;
  readonly role: Role;
  /** The tenant to which the caller is bound, or undefined if the caller may act on all tenants. */
  readonly tenant: string | undefined;
  /** Identifies a person who has used single sign-on. Unlike the name, it is unique and never changes. */
  readonly person?: { readonly issuer: string; readonly subject: string };
}

export type Method = 'GET' | 'POST' | 'PUT' | 'DELETE';

/**
 * The types of a zod schema. `z.ZodType<Output, Input>` says the same, but the compiler would compare all its methods
 * for each route, which doubles the time of a build.
 */
export interface Schema<Output = unknown, Input = unknown> {
  readonly _zod: { readonly output: Output; readonly input: Input };
}

export interface Definition<Params = unknown, Query = unknown, Body = unknown, Result = unknown> {
  readonly method: Method;
  /** The path, such as `/api/v1/clients/:id`. A final `*` matches the rest of the path, as the parameter `*`. */
  readonly path: string;
  /** One line for the OpenAPI document, in the imperative. */
  readonly summary: string;
  /** The role that may call the route besides `administrator`. `any` admits every role, and `public` needs no login. */
  readonly role: Role | 'any' | 'public';
  /**
   * A `cluster` route refuses callers that are bound to a tenant. A `tenant` route takes `tenant` in its query or body,
   * and confines itself to `request.tenant`. A route with the scope `none` reveals nothing about cluster or tenants.
   */
  readonly scope: 'cluster' | 'tenant' | 'none';
  readonly params?: Schema<Params>;
  /** Query values arrive as strings, so numbers need `z.coerce.number()` and booleans `z.stringbool()`. */
  readonly query?: Schema<Query>;
  /** The JSON body. A request without a body is checked as `{}`. Each array and record in it needs a maximum. */
  readonly body?: Schema<Body>;
  /** The largest body, if it differs from the default of 128 KiB. */
  readonly bodyBytesMax?: number;
  /** The most elements and fields in the body, if that differs from the default (api/body-shape.ts). */
  readonly bodyValuesMax?: number;
  /** True if the body may also have the type `RAW_TYPE` (raw-body.ts). */
  readonly takesBytes?: boolean;
  /** The JSON response, or one item of a stream. A route without it answers 204, or with a file. */
  readonly response?: Schema<Result>;
  /** The type of the {@link FileReply} with which the route may answer instead of JSON. */
  readonly contentType?: string;
  /** True if the route answers with a {@link StreamReply}. */
  readonly isStream?: boolean;
  /** True if the route waits for a message. Like a stream, it is cut off when its caller's login ends. */
  readonly waits?: boolean;
  /** True if the route changes nothing although its method is not GET. Only its refusals are then audited. */
  readonly isReadOnly?: boolean;
  /** True if any field of the body may hold a secret. The audit log then leaves the body out. */
  readonly hasSecretBody?: boolean;
  /**
   * True if the route changes stored settings. Its handler must check `request.ifMatch` (records/versions.ts). Its body may
   * be a whole row of the matching GET, whose other fields are then ignored.
   */
  readonly isVersioned?: boolean;
  handle(request: ApiRequest<Params, Query, Body>): Awaitable<Reply<NoInfer<Frozen<Result>>>>;
}

/** A row of the table, as the server and the OpenAPI document read it. */
export interface Route extends Definition {
  readonly params?: z.ZodType;
  readonly query?: z.ZodType;
  readonly body?: z.ZodType;
  readonly response?: z.ZodType;
  /** True if the route answers 204 except in a dry run. */
  readonly mayBeEmpty?: boolean;
  /** The definition of the stored settings that the route changes (setting.ts). */
  readonly setting?: unknown;
}

export interface ApiRequest<Params = unknown, Query = unknown, Body = unknown> {
  readonly params: Params;
  readonly query: Query;
  readonly body: Body;
  /** The bytes that follow the JSON in a body of the type `RAW_TYPE` (raw-body.ts). */
  readonly bytes?: Uint8Array | undefined;
  /** The caller. It is undefined only on a `public` route. */
  readonly caller: Caller | undefined;
  /** The caller's own tenant, or else the one that `?tenant=` names. It is undefined if there is neither. */
  readonly tenant: string | undefined;
  /** The version that the settings must have, from the header If-Match. */
  readonly ifMatch?: string | undefined;
  /** The request's headers, with names in lower case. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  /** The IP address from which the request came. */
  readonly address: string;
  /**
   * The signal is aborted when the response has ended, the caller has disconnected or the port closes. That of a change is
   * never aborted, unless its route `waits` or is a stream.
   */
  readonly signal: AbortSignal;
}

export type Reply<Result = unknown> = (Response<Result> | StreamReply<Result> | FileReply | EmptyReply) & {
  readonly headers?: Readonly<Record<string, string>>;
};

/**
 * A response with one line of JSON for each item. Items are pulled only as fast as the caller reads them. The iterable
 * must end when `request.signal` is aborted.
 */
export interface StreamReply<Item> {
  readonly status: 200;
  readonly items: AsyncIterable<Item>;
}

/** A response that is sent as it is, such as a file of the dashboard. */
export interface FileReply {
  readonly status: number;
  readonly contentType: string;
  readonly bytes: Uint8Array;
}

export interface EmptyReply {
  readonly status: 204 | 302 | 304;
}

export const NO_CONTENT: EmptyReply = { status: 204 };

/** Returns the tenant of a request. The denials for all tenants bind only the callers that are bound to a tenant. */
export function scopeOf<Tenant extends string | undefined>({
  tenant,
  caller,
}: Pick<ApiRequest, 'caller'> & { readonly tenant: Tenant }) {
  return { tenant, ignoresDenials: caller !== undefined && caller.tenant === undefined };
}

export function isChange({ method, isReadOnly }: Route): boolean {
  return method !== 'GET' && !isReadOnly;
}

/** A row of the table whose type also says what a client sends and gets. No row has the field `types` at run time. */
export interface TypedRoute<Name extends string, Input, Result> extends Route {
  readonly types: { readonly name: Name; readonly input: Input; readonly result: Result };
}

/** The parts of a definition from which the types of a client's call are inferred. */
export interface Signature<Verb, Path, QueryInput, BodyInput> {
  readonly method: Verb;
  readonly path: Path;
  readonly query?: Schema<unknown, QueryInput>;
  readonly body?: Schema<unknown, BodyInput>;
}

/**
 * Infers the types of the handler and of a client's call from the route's schemas, and returns the route as a row of the
 * table. A function that returns routes has no return type, because `Route[]` would discard these types.
 */
export function route<
  Verb extends Method,
  Path extends `/${string}`,
  Scope extends Route['scope'],
  Params,
  Query,
  QueryInput,
  Body,
  BodyInput,
  Result = never,
>(
  definition: Definition<Params, Query, Body, Result> &
    Signature<Verb, Path, QueryInput, BodyInput> & { readonly scope: Scope },
): RowOf<Verb, Path, Scope, Params, Query, QueryInput, BodyInput, Frozen<Result>> {
  return definition as never;
}

export type RowOf<
  Verb extends Method,
  Path extends string,
  Scope,
  Params,
  Query,
  QueryInput,
  BodyInput,
  Result,
> = TypedRoute<
  `${Verb} ${Path}`,
  Params & QueryOf<Query, QueryInput> & TenantOf<Scope> & BodyOf<BodyInput> & ConditionOf<Verb>,
  Result
>;

/** A client gives the values of a query as the handler gets them, and may leave out those that have a default. */
type QueryOf<Query, Input> = {
  readonly [Key in keyof Input]:
    | Query[Key & keyof Query]
    | (undefined extends Input[Key] ? undefined : never);
};
type ConditionOf<Verb> = Verb extends 'GET' ? unknown : { readonly ifMatch?: string | undefined };
type TenantOf<Scope> = Scope extends 'tenant' ? { readonly tenant?: string | undefined } : unknown;
export type BodyOf<Input> = unknown extends Input ? unknown : { readonly body: Frozen<Input> };

type Awaitable<T> = T | Promise<T>;
