//! All routes of the REST API. The list here is also the source of `/openapi.json`.

#![allow(unused_qualifications, reason = "the macros of utoipa generate qualified paths")]

mod agent_rights;
mod audit;
mod authority;
mod batch;
mod blobs;
mod change;
mod controllers;
mod drain;
mod dry_run;
mod elements;
mod environments;
pub(crate) mod exec;
mod explain;
mod folders;
pub(crate) mod health;
mod join;
mod keep;
mod list;
mod logs;
mod machine_pools;
mod new_secret;
mod nodes;
pub(crate) mod operations;
mod outputs;
pub(crate) mod parameters;
mod pools;
mod program;
mod quotas;
mod run_control;
mod secrets;
mod show;
mod sizes;
mod status;
mod submit;
mod tokens;
pub(crate) mod unmatched;
mod usage;
mod users;
mod wait;
mod workspaces;

use crate::idempotency_key;
use actix_web::web;
use utoipa::openapi::path::{ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{
    ContentBuilder, InfoBuilder, OpenApi, Ref, Required, ResponseBuilder, SecurityRequirement,
};
use utoipa_actix_web::service_config::ServiceConfig;

fn register(config: &mut ServiceConfig<'_>) {
    config
        .service(health::healthz)
        .service(health::readyz)
        .service(health::openapi)
        .service(status::status)
        .service(submit::submit_run)
        .service(batch::submit_batch)
        .service(dry_run::dry_run)
        .service(list::list)
        .service(show::show)
        .service(elements::elements)
        .service(change::cancel)
        .service(change::retry)
        .service(keep::keep)
        .service(run_control::hold)
        .service(run_control::release)
        .service(run_control::set)
        .service(run_control::delete)
        .service(explain::explain)
        .service(logs::logs)
        .service(exec::exec)
        .service(wait::wait)
        .service(outputs::list)
        .service(outputs::file)
        .service(blobs::missing)
        .service(blobs::put)
        .service(blobs::get)
        .service(blobs::head)
        .service(folders::upload)
        .service(pools::list)
        .service(pools::show)
        .service(pools::put)
        .service(pools::delete)
        .service(pools::drain)
        .service(pools::resume)
        .configure(register_cluster);
}

/// The routes for what runs use, and for who may use it.
fn register_cluster(config: &mut ServiceConfig<'_>) {
    config
        .service(nodes::list)
        .service(nodes::show)
        .service(nodes::evict)
        .service(nodes::drain)
        .service(nodes::resume)
        .service(nodes::revoke)
        .service(tokens::list)
        .service(tokens::create)
        .service(tokens::delete)
        .service(join::join)
        .service(join::renew)
        .service(join::leave)
        .service(program::program)
        .service(quotas::list)
        .service(quotas::put)
        .service(workspaces::list)
        .service(workspaces::put)
        .service(secrets::list)
        .service(secrets::put)
        .service(secrets::delete)
        .service(environments::list)
        .service(environments::show)
        .service(environments::put)
        .service(environments::delete)
        .service(users::list)
        .service(users::create)
        .service(users::whoami)
        .service(users::set_role)
        .service(users::set_limit)
        .service(users::set_unix_user)
        .service(users::make_token)
        .service(users::delete)
        .service(usage::list)
        .service(audit::list)
        .service(sizes::list)
        .service(controllers::list)
        .service(controllers::invite)
        .service(controllers::remove)
        .service(controllers::lead)
        .service(authority::renew)
        .service(authority::end_renewal)
        .service(drain::drain)
        .service(drain::resume);
}

pub(crate) fn all(config: &mut web::ServiceConfig) {
    register(&mut ServiceConfig::new(config));
}

/// The OpenAPI document for all routes.
pub(crate) fn describe() -> OpenApi {
    let app = utoipa_actix_web::AppExt::into_utoipa_app(actix_web::App::new()).configure(register);
    let mut api = app.split_for_parts().1;
    api.info = InfoBuilder::new()
        .title("Tidegate")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(
            "Runs machine-learning jobs on pools of virtual machines. Errors are problem documents (RFC 9457), \
             times are RFC 3339 in UTC, and long lists are paged with cursors. A run's name is its idempotency key; \
             other changes use the header `Idempotency-Key`, unless they do the same when they are sent again. Every \
             path that supports GET supports HEAD. Unknown query parameters are refused. Every controller of a cluster \
             answers, and every read includes all changes that any of them had acknowledged before.",
        ))
        .build();
    let bearer = SecurityScheme::Http(
        HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .description(Some("A user's token, or the one in the file `token` in the server's data folder."))
            .build(),
    );
    for (path, item) in &mut api.paths.paths {
        let is_ignored = idempotency_key::IGNORED_BY.contains(&path.as_str());
        describe_key(item, if is_ignored { idempotency_key::IGNORED } else { idempotency_key::DESCRIPTION });
        describe_unavailable(item);
    }
    api.components.get_or_insert_default().add_security_scheme("token", bearer);
    api.security = Some(vec![SecurityRequirement::new("token", Vec::<String>::new())]);
    api
}

/// Adds the header for idempotency keys to all changes.
fn describe_key(item: &mut PathItem, description: &str) {
    let changes = [&mut item.put, &mut item.post, &mut item.delete, &mut item.patch];
    for operation in changes.into_iter().flatten() {
        let text = ObjectBuilder::new()
            .schema_type(Type::String)
            .min_length(Some(1))
            .max_length(Some(idempotency_key::MAX_LENGTH));
        let key = ParameterBuilder::new()
            .name("Idempotency-Key")
            .parameter_in(ParameterIn::Header)
            .required(Required::False)
            .description(Some(description))
            .schema(Some(text.build()));
        operation.parameters.get_or_insert_default().push(key.build());
    }
}

/// Adds the response that every route can give.
fn describe_unavailable(item: &mut PathItem) {
    let all =
        [&mut item.get, &mut item.head, &mut item.put, &mut item.post, &mut item.delete, &mut item.patch];
    for operation in all.into_iter().flatten() {
        let problem = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
        let unavailable = ResponseBuilder::new()
            .description(
                "Unavailable now. `Retry-After` says when to try again, and `detail` whether anything was changed",
            )
            .content("application/problem+json", problem);
        operation.responses.responses.entry("503".to_owned()).or_insert_with(|| unavailable.build().into());
    }
}

#[cfg(test)]
mod tests {
    use super::operations::methods;
    use super::*;

    #[test]
    fn every_operation_is_fully_described() {
        let api = describe();
        for (path, item) in &api.paths.paths {
            let operations = [&item.get, &item.head, &item.put, &item.post, &item.delete];
            let operations: Vec<_> = operations.into_iter().flatten().collect();
            assert!(!operations.is_empty(), "{path}");
            for operation in operations {
                assert!(operation.summary.is_some(), "{path} has no summary");
                let responses = &operation.responses.responses;
                let is_success = |code: &String| code.starts_with('2') || code == "101";
                assert!(responses.keys().any(is_success), "{path} describes no success");
                let open = matches!(path.as_str(), "/healthz" | "/readyz");
                assert!(open || responses.contains_key("4XX"), "{path} does not describe errors");
                let names: Vec<&str> =
                    path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')).collect();
                let parameters = operation.parameters.as_deref().unwrap_or_default();
                for name in names {
                    assert!(parameters.iter().any(|p| p.name == name), "{path} does not describe {name}");
                }
            }
        }
    }

    #[test]
    fn operation_ids_are_unique_and_references_have_schemas() {
        let api = describe();
        let document = serde_json::to_value(&api).unwrap();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        let text = document.to_string();
        let referenced =
            text.split("#/components/schemas/").skip(1).filter_map(|rest| rest.split('"').next());
        let missing: Vec<&str> = referenced.filter(|name| !schemas.contains_key(*name)).collect();
        assert!(missing.is_empty(), "no schema for {missing:?}");
        let mut ids: Vec<&str> =
            text.split("\"operationId\":\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
        let count = ids.len();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), count, "{ids:?}");
    }

    #[test]
    fn bodies_of_bytes_are_described_as_binary_data() {
        let document = serde_json::to_value(describe()).unwrap();
        let blob = &document["paths"]["/api/v1/blobs/{digest}"];
        let folder = &document["paths"]["/api/v1/folders"]["post"];
        for place in [&blob["put"]["requestBody"], &blob["get"]["responses"]["200"], &folder["requestBody"]] {
            assert_eq!(
                place["content"]["application/octet-stream"]["schema"]["$ref"],
                "#/components/schemas/Bytes"
            );
        }
        let bytes = &document["components"]["schemas"]["Bytes"];
        assert_eq!((&bytes["type"], &bytes["format"]), (&"string".into(), &"binary".into()));
    }

    #[test]
    fn all_routes_are_listed() {
        let api = describe();
        let routes: Vec<String> = api
            .paths
            .paths
            .iter()
            .flat_map(|(path, item)| methods(item).map(move |method| format!("{method} {path}")))
            .collect();
        insta::assert_snapshot!(routes.join("\n"));
    }
}
