//! Limits of each role within the files that its process may open. Each function lowers them, and
//! returns a sentence for the operator that names all lowered ones.

use switchboard_api::ApiLimits;
use switchboard_gateway as gateway;
use switchboard_node as node;
use switchboard_runtime::net::{file_shortage, raise_open_files_limit, reserve_files};

/// Open files for a node beside a gateway, unless it serves more watches than by default. Services
/// connect to the gateway, and clients never get these files.
const INNER_NODE_FILES_MAX: usize = 4096;

fn sentence(files: usize, shortages: &[String]) -> Option<String> {
    if shortages.is_empty() {
        return None;
    }

    let shortages = shortages.join("; ");
    Some(format!(
        "the process may open {files} files, so there can be {shortages}"
    ))
}

/// Fits the limits of a gateway.
pub fn fit_gateway(settings: &mut gateway::Settings) -> Option<String> {
    let files = raise_open_files_limit();
    reserve_files(files, false);
    sentence(files, &settings.fit(files))
}

/// Fits the limits of a directory node.
pub fn fit_node(settings: &mut node::Settings) -> Option<String> {
    let files = raise_open_files_limit();
    reserve_files(files, true);
    sentence(files, &settings.fit(files))
}

/// Sentences about the processes of `dev`, which fit their limits by themselves.
pub fn shortages_of_dev(mut gateway: gateway::Settings) -> Vec<String> {
    let mut node = node::Settings {
        api: gateway.api.clone(),
        ..node::Settings::default()
    };

    let of_gateways =
        fit_gateway(&mut gateway).map(|shortage| format!("at each gateway, {shortage}"));
    let of_nodes =
        fit_node(&mut node).map(|shortage| format!("at each directory node, {shortage}"));
    of_gateways.into_iter().chain(of_nodes).collect()
}

/// Fits the limits of both roles in one process. The node serves the watches of the gateway, and no
/// other of its limits shows outside.
pub fn fit_serve(node: &mut node::Settings, gateway: &mut gateway::Settings) -> Option<String> {
    let files = raise_open_files_limit();
    reserve_files(files, true);

    let watches = node.api.watches_max;
    let mut of_node = (files / 8).min(INNER_NODE_FILES_MAX);
    if watches > ApiLimits::default().watches_max {
        of_node = of_node.max((files / 4).min(3 * watches));
    }

    node.api.fit(node::Settings::api_files_max(of_node));
    let mut shortages = gateway.fit(files - of_node);
    if node.api.watches_max < gateway.api.watches_max
        && let Some(shortage) =
            file_shortage("watches-max", "watches", watches, node.api.watches_max)
    {
        shortages.push(shortage);
    }

    sentence(files, &shortages)
}
