// The methods of the JSON API that the console calls.
import { type Options, path, type Query, request } from "./http";
import type * as t from "./types";

const call = <T>(method: string, url: string, options?: Options) => request<T>(method, `api/v1/${url}`, options);
const get = <T>(url: string, query?: Query) => call<T>("GET", url, { query });
const post = <T>(url: string, body: unknown) => call<T>("POST", url, { body });
const remove = <T = unknown>(url: string, query?: Query) => call<T>("DELETE", url, { query });

export const whoAmI = () => get<t.Caller>("whoami");
export const canI = (verb: string, kind: string, group?: string, owner?: string) =>
  get<t.Permission>("can-i", { verb, kind, group, owner });
export const serverInfo = () => get<t.ServerInfo>("server");
export const peers = () => get<t.Peers>("cluster/peers");
export const diagnose = () => get<t.Diagnosis>("doctor");
export const audit = (query: Query) => get<t.AuditRecords>("audit", query);

export const getGroup = (group: string) => get<t.GroupResponse>(path`groups/${group}`);
export const createGroup = (group: t.Group, request_id?: string) =>
  call<t.GroupResponse>("POST", "groups", { body: group, query: { request_id } });
export const setQuota = (group: string, changed: t.Quota) => call("PATCH", path`groups/${group}/quota`, { body: changed });
/** Replaces the fields that `changed` has, unless the settings are no longer those of `read`. */
export const updateGroup = (read: t.Group, changed: t.Group) =>
  call<t.UpdatedGroup>("PATCH", path`groups/${read.id}`, { body: changed, query: { expected_updated_at: read.updated_at } });
export const deleteGroup = (group: string, force: boolean) => remove<t.DeletedGroup>(path`groups/${group}`, { force });

// Reads with `stale` also work without a leader.
export const resources = (group: string, query: Query) =>
  get<t.Resources>(path`groups/${group}/resources`, { stale: true, all_owners: true, ...query });
export const object = (group: string, kind: string, id: string, stale = true) =>
  get<t.StoredObject>(path`groups/${group}/resources/${kind}/${id}`, { stale });
export const objectText = (group: string, kind: string, id: string, stale = true) =>
  get<t.ObjectText>(path`groups/${group}/resources/${kind}/${id}/text`, { stale });
export const revisions = (group: string, query: Query) =>
  get<t.Revisions>(path`groups/${group}/revisions`, { stale: true, ...query });
export const diff = (group: string, query: Query) => get<t.Diff>(path`groups/${group}/diff`, { stale: true, ...query });
export const checkText = (group: string, text: string, reported?: t.TextProblem[]) =>
  post<t.CheckedText>(path`groups/${group}/check-text`, { text, reported });
export const describe = (group: string, changes: t.ResourceChange[]) =>
  post<t.Descriptions>(path`groups/${group}/describe-changes`, { changes });
export const schema = (group: string, known_version?: string) => get<t.Schema>(path`groups/${group}/schema`, { known_version });
export const names = (group: string, ids: string[]) => post<t.Names>(path`groups/${group}/names`, { ids });
export const checkRollbacks = (group: string, revisions: string[]) =>
  post<t.RollbackRefusals>(path`groups/${group}/check-rollbacks`, { revisions });
export const commit = (group: string, req: t.CommitRequest) => post<t.CommitResponse>(path`groups/${group}/commit`, req);
export const rollback = (group: string, req: t.RollbackRequest) => post<t.RollbackResponse>(path`groups/${group}/rollback`, req);
export const revert = (group: string, req: t.RevertRequest) => post<t.RevertResponse>(path`groups/${group}/revert`, req);
export const rollout = (group: string, id?: string) => get<t.RolloutStatus>(path`groups/${group}/rollout`, { id });
export const changeRollout = (group: string, req: t.RolloutChange) => post(path`groups/${group}/rollout`, req);
export const trace = (group: string, req: t.TraceRequest) => post<t.Trace>(path`groups/${group}/trace`, req);
export const describeObject = (group: string, kind: string, id: string) =>
  get<t.ObjectDescription>(path`groups/${group}/resources/${kind}/${id}/description`);
export const acmeNames = (group: string) => get<t.AcmeNames>(path`groups/${group}/acme/names`);
export const upstreamStatus = (group: string) => get<t.UpstreamStatus>(path`groups/${group}/upstream-status`);

export const planPromotion = (target: string, req: t.PromotionRequest) =>
  post<t.Promotion>(path`groups/${target}/plan-promotion`, req);
export const promotionTargets = (group: string, kind: string, id: string) =>
  get<t.PromotionTargets>(path`groups/${group}/resources/${kind}/${id}/promotion-targets`);
export const variants = (kind: string, id: string, groups?: string[]) =>
  get<t.Variants>(path`variants/${kind}/${id}`, { groups });

/** Lists the data planes of a group, or of all groups. */
export const dataPlanes = (group: string | undefined, query: Query) =>
  group
    ? get<t.DataPlanes>(path`groups/${group}/data-planes`, query)
    : get<t.DataPlanes>("data-planes", { all_groups: true, ...query });
export const dataPlane = (group: string, id: string) => get<t.DataPlaneDetails>(path`groups/${group}/data-planes/${id}`);
export const forgetDataPlane = (group: string, id: string) => remove(path`groups/${group}/data-planes`, { id });

export const apiKeys = () => get<t.ApiKeys>("api-keys");
export const createApiKey = (key: t.ApiKey, request_id?: string) =>
  call("POST", "api-keys", { body: key, query: { request_id } });
export const revokeApiKey = (name: string) => remove(path`api-keys/${name}`);
export const joinTokens = () => get<t.JoinTokens>("join-tokens");
export const createJoinToken = (req: t.JoinTokenRequest) => post<t.CreatedJoinToken>("join-tokens", req);
export const revokeJoinToken = (sha256?: string) => post("join-tokens/revoke", { sha256 });
