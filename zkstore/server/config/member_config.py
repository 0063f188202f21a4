"""Fills in the `ensemble` of a member's `Config`. A standalone server never imports this module."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from zkstore.consensus.membership import WILDCARDS
from zkstore.errors import ConfigError
from zkstore.server.config import autocreate, ensemble_config, observed_ensemble
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.server.config.observed_ensemble import ObservedVoter
from zkstore.server.config.server_lines import EnsemblePosition
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.validation import (
    describe,
)


def with_ensemble(
    config: Config,
    position: EnsemblePosition,
    settings: EnsembleSettings,
    winners: Mapping[str, RawSetting],
    warnings: list[str],
) -> Config:
    """Return `config` with its `ensemble` filled in. Raises ConfigError.

    `winners` has the line, variable or flag that set each field.
    """
    membership, server_id, where, _, followed = position
    ensemble = ensemble_config.build(membership, server_id, settings)
    # `followed` are the Apache voters that this server follows until a takeover. If there are any, the server.N lines
    # describe the zkstore ensemble that will take over. The checks below apply to that zkstore ensemble.
    if followed:
        ensemble = replace(ensemble, is_apaches=False)
    # `ensemble_proof` is quorum.auth.enableSasl, which demands that servers authenticate each other.
    if settings.ensemble_proof and not ensemble.authenticates_peers:
        raise ConfigError(
            f"{describe(winners['ensemble_proof'])}: zkstore servers use a secret or certificates, not SASL; give "
            "zkstore.ensembleSecretFile or sslQuorum=true, too"
        )

    role = "participant" if ensemble.me.is_voter else "observer"
    if settings.peer_type not in (None, role):
        warnings.append(f"{describe(winners['peer_type'])}: the line server.{server_id} overrides it with {role}")
    if ensemble.tls is None:
        unused = next((given for name, given in winners.items() if name.startswith("quorum_tls_")), None)
        if unused is not None:
            warnings.append(f"{unused.label}: without sslQuorum=true nothing is encrypted between servers")
    if not ensemble.is_apaches:
        warnings.extend(f"{where}: {text}" for text in ensemble_config.membership_warnings(membership, server_id))
        hosts = {config.client_host, config.secure_client_host}
        # Equal port numbers collide only if clients and servers are served on the same interface.
        if hosts & {*WILDCARDS, *(address.host for address in ensemble.me.addresses)}:
            warnings.extend(
                f"{where}: server.{server_id} uses port {port} both for other servers and for clients; give one"
                " of the two another port"
                for port in sorted(ensemble.own_ports & {config.client_port, config.secure_client_port})
            )

    if followed:
        ensemble = _following(ensemble, followed, settings)
    elif not ensemble.is_apaches and not autocreate.may_begin_empty(config):
        ensemble = replace(ensemble, is_founder=False)
    return replace(config, ensemble=ensemble)


def _following(
    successor: EnsembleConfig, voters: Sequence[ObservedVoter], settings: EnsembleSettings
) -> EnsembleConfig:
    """Return the configuration for following the Apache ensemble until `successor` takes over."""
    server_id = observed_ensemble.id_in_observed_ensemble(successor.server_id)
    observed = ensemble_config.build(observed_ensemble.membership(voters, server_id), server_id, settings)
    return replace(observed, successor=successor)
