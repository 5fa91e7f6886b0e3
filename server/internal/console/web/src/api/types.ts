// The messages of the JSON API, derived from the protos. Zero values are absent, and 64-bit integers are strings.
import type * as access from "../gen/muster/v1/access_pb";
import type * as acme from "../gen/muster/v1/acme_pb";
import type * as admin from "../gen/muster/v1/admin_pb";
import type * as audit from "../gen/muster/v1/audit_pb";
import type * as cluster from "../gen/muster/v1/cluster_pb";
import type * as text from "../gen/muster/v1/console_pb";
import type * as doctor from "../gen/muster/v1/doctor_pb";
import type * as fleet from "../gen/muster/v1/fleet_pb";
import type * as group from "../gen/muster/v1/group_pb";
import type * as inspect from "../gen/muster/v1/inspect_pb";
import type * as join from "../gen/muster/v1/join_pb";
import type * as objects from "../gen/muster/v1/objects_pb";
import type * as promotion from "../gen/muster/v1/promotion_pb";
import type * as resources from "../gen/muster/v1/resources_pb";
import type * as revert from "../gen/muster/v1/revert_pb";
import type * as rollout from "../gen/muster/v1/rollout_pb";

type SnakeCase<S> = S extends `${infer C}${infer Rest}`
  ? `${C extends Lowercase<C> ? C : `_${Lowercase<C>}`}${SnakeCase<Rest>}`
  : S;

/** The generated types name fields in camel case, the API as the protos do. */
export type Api<T> = T extends (infer E)[] ? Api<E>[] : T extends object ? { [K in keyof T as SnakeCase<K>]: Api<T[K]> } : T;

export type ApiKey = Api<access.ApiKeyJson>;
export type ApiKeys = Api<access.ListApiKeysResponseJson>;
export type Caller = Api<access.WhoAmIResponseJson>;
export type Grant = Api<access.GrantJson>;
export type Permission = Api<access.CanIResponseJson>;

export type AcmeName = Api<acme.AcmeNameJson>;
export type AcmeNames = Api<acme.ListAcmeNamesResponseJson>;

export type Change = Api<group.ChangeJson>;
export type CommitRequest = Api<admin.CommitRequestJson>;
export type CommitResponse = Api<admin.CommitResponseJson>;
export type Diff = Api<admin.DiffRevisionsResponseJson>;
export type GroupResponse = Api<admin.GetGroupResponseJson>;
export type DeletedGroup = Api<admin.DeleteGroupResponseJson>;
export type UpdatedGroup = Api<admin.UpdateGroupResponseJson>;
export type StoredObject = Api<admin.GetResourceResponseJson>;
export type Resources = Api<admin.ListResourcesResponseJson>;
export type Revisions = Api<admin.ListRevisionsResponseJson>;
export type RollbackRequest = Api<admin.RollbackRequestJson>;
export type RollbackResponse = Api<admin.RollbackResponseJson>;
export type KeptOwner = Api<admin.KeptOwnerJson>;
export type ServerInfo = Api<admin.GetServerInfoResponseJson>;

export type AuditRecords = Api<audit.ListAuditRecordsResponseJson>;
export type Peer = Api<cluster.PeerJson>;
export type Peers = Api<cluster.ListPeersResponseJson>;
export type Diagnosis = Api<doctor.DiagnoseResponseJson>;

export type CertificateSummary = Api<text.CertificateSummaryJson>;
export type ChangeDescription = Api<text.ChangeDescriptionJson>;
export type CheckedText = Api<text.CheckTextResponseJson>;
export type Descriptions = Api<text.DescribeChangesResponseJson>;
export type ObjectText = Api<text.GetObjectTextResponseJson>;
export type Names = Api<text.GetNamesResponseJson>;
export type PluginDescription = Api<text.PluginDescriptionJson>;
export type RollbackRefusals = Api<text.CheckRollbacksResponseJson>;
export type Schema = Api<text.GetSchemaResponseJson>;
export type SchemaField = Api<text.SchemaFieldJson>;
export type SchemaObject = Api<text.SchemaObjectJson>;
export type RevertOffer = Api<text.RevertOfferJson>;
export type TextProblem = Api<text.TextProblemJson>;

export type Block = Api<fleet.DataPlaneBlockJson>;
export type Counts = Api<fleet.DataPlaneCountsJson>;
export type DataPlane = Api<fleet.DataPlaneJson>;
export type DataPlanes = Api<fleet.ListDataPlanesResponseJson>;
export type Refusal = Api<fleet.RefusalJson>;
export type RefusalCount = Api<fleet.RefusalCountJson>;
export type Relay = Api<fleet.RelayJson>;
export type Summary = Api<fleet.GroupSummaryJson>;
export type SummaryUpdate = Api<fleet.WatchGroupSummariesResponseJson>;

export type Group = Api<group.GroupJson>;
export type Quota = Api<group.QuotaJson>;
export type Revision = Api<group.RevisionJson>;
export type ResourceChange = Api<group.ResourceChangeJson>;

export type DataPlaneDetails = Api<inspect.GetDataPlaneResponseJson>;
export type ObjectDescription = Api<inspect.DescribeObjectResponseJson>;
export type TracedPlugin = Api<inspect.TracedPluginJson>;
export type TracedUpstream = Api<inspect.TracedUpstreamJson>;
export type Trace = Api<inspect.TraceRequestResponseJson>;
export type TraceRequest = Api<inspect.TraceRequestRequestJson>;
export type UpstreamStatus = Api<inspect.GetUpstreamStatusResponseJson>;

export type CreatedJoinToken = Api<join.CreateJoinTokenResponseJson>;
export type JoinTokenRequest = Api<join.CreateJoinTokenRequestJson>;
export type JoinTokens = Api<join.ListJoinTokensResponseJson>;

export type RevertRequest = Api<revert.RevertRequestJson>;
export type RevertResponse = Api<revert.RevertResponseJson>;

export type Rollout = Api<rollout.RolloutJson>;
export type RolloutChange = Api<rollout.ChangeRolloutRequestJson>;
export type RolloutEvent = Api<rollout.RolloutEventJson>;
export type RolloutGate = Api<rollout.RolloutGateJson>;
export type RolloutPoint = Api<rollout.RolloutPointJson>;
export type RolloutProgress = Api<rollout.RolloutProgressJson>;
export type RolloutStatus = Api<rollout.GetRolloutResponseJson>;
export type RolloutStep = Api<rollout.RolloutStepJson>;
export type RouteTraffic = Api<rollout.RouteTrafficJson>;

export type Health = objects.HealthJson;
export type ObjectSummary = Api<objects.ObjectSummaryJson>;

export type Promotion = Api<promotion.PlanPromotionResponseJson>;
export type PromotionProblem = Api<promotion.PromotionProblemJson>;
export type PromotionRequest = Api<promotion.PlanPromotionRequestJson>;
export type PromotionTargets = Api<promotion.ListPromotionTargetsResponseJson>;
export type Variant = Api<promotion.VariantJson>;
export type Variants = Api<promotion.ListVariantsResponseJson>;

export type Resource = Api<resources.ResourceJson>;
export type ResourceKey = Api<resources.ResourceKeyJson>;
export type Ssl = Api<resources.SslJson>;
export type Upstream = Api<resources.UpstreamJson>;
